"""Measures how much quicker several queriers answer than one, and what a repeated dashboard costs.

It needs root, for a cgroup per querier. All processes are real, and the blocks are in MinIO. The
corpus is a file with one JSON push per line, in the order of time. It is stretched over 24 hours.

With `--product victorialogs`, the binary is that of VictoriaLogs. Its storage nodes take the place
of the queriers, each with its part of the lines on disk, so the corpus is loaded for each size.
"""

import argparse
import itertools
import json
import os
import re
import statistics
import tempfile
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from .common.processes import find_program
from .common.products import COMPACTOR_WAITS, EAGER_COMPACTOR, Contender, Product, run_contender
from .common.pushes import DAY_SECONDS, NANOS
from .common.s3 import run_minio
from .common.servers import LOOPBACK, Parameters, Server, pick_port

STEP_SECONDS = 120
CGROUP_PERIOD_MICROS = 20_000
WAIT_SECONDS = 120
LINE_LIMIT = 100

# A question is not repeated once it has taken this long.
REPEAT_SECONDS = 5

# Quotes within a line are escaped, so this finds only the timestamps of entries.
TIMESTAMP = re.compile(rb'\["([0-9]{19})"')

ALL = '{service_name=~".+"}'
QUESTIONS = {
    "chart by level": f"sum by (detected_level) (count_over_time({ALL}[{STEP_SECONDS}s]))",
    "chart of a regexp": f'sum by (service_name) (count_over_time({ALL} |~ "[0-9]{{3}}[a-f]" [{STEP_SECONDS}s]))',
    "chart of a template": f'sum(bytes_over_time({ALL} | line_format "{{{{ __line__ | lower }}}}" [{STEP_SECONDS}s]))',
    "rare lines": f'{ALL} |~ "[g-z][0-9]{{14}}[g-z]"',
}
BUCKET = f"_time:{STEP_SECONDS}s"
LOGSQL_QUESTIONS = {
    "chart of a regexp": f'{ALL} ~"[0-9]{{3}}[a-f]" | stats by ({BUCKET}, service_name) count() v',
    "chart of a template": f'{ALL} | format "<lc:_msg>" as line | stats by ({BUCKET}) sum_len(line) v',
    "rare lines": f'{ALL} ~"[g-z][0-9]{{14}}[g-z]" | sort by (_time desc) limit {LINE_LIMIT}',
}


@dataclass(frozen=True)
class Bench:
    contender: Contender
    folder: Path
    variables: dict[str, str]
    end: int
    """End of the corpus in Unix seconds, at a step."""


@dataclass(frozen=True)
class Figures:
    seconds: float
    cpu_seconds: float
    """Sum of all processes that answer."""
    answer: str


def find_cgroup() -> Path:
    """Returns the own group of version 1's cpu controller, or else the root of version 2."""
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        if "cpu" in controllers.split(","):
            return Path("/sys/fs/cgroup/cpu") / path.lstrip("/")
    return Path("/sys/fs/cgroup")


@contextmanager
def create_cgroup(parent: Path, name: str) -> Iterator[Path]:
    folder = parent / f"tailwater-{os.getpid()}-{name}"
    folder.mkdir()
    try:
        yield folder
    finally:
        folder.rmdir()


@contextmanager
def limit_cores(groups: list[Path], share: float) -> Iterator[None]:
    """Holds the processes of each group to a share of a core together."""

    def set_quota(quota: int | None) -> None:
        for group in groups:
            if (group / "cpu.max").exists():
                (group / "cpu.max").write_text(f"{quota or 'max'} {CGROUP_PERIOD_MICROS}")
            else:
                (group / "cpu.cfs_period_us").write_text(str(CGROUP_PERIOD_MICROS))
                (group / "cpu.cfs_quota_us").write_text(str(quota or -1))

    set_quota(round(share * CGROUP_PERIOD_MICROS))
    try:
        yield
    finally:
        set_quota(None)


def enter(group: Path, server: Server) -> None:
    (group / "cgroup.procs").write_text(str(server.pid))


@contextmanager
def run_member(bench: Bench, name: str, arguments: list[str]) -> Iterator[Server]:
    folder = bench.folder / name
    folder.mkdir(exist_ok=True)
    with run_contender(bench.contender, folder, bench.variables, more_arguments=arguments) as server:
        yield server


def member_arguments(target: str, gossip: str) -> list[str]:
    return ["--target", target, "--grpc-listen", f"{LOOPBACK}:0", "--gossip-listen", gossip]


def read_pushes(options: argparse.Namespace) -> Iterator[bytes]:
    with options.corpus.open("rb") as lines:
        yield from itertools.islice(lines, options.pushes)


def load(server: Server, path: str, options: argparse.Namespace, end: int) -> int:
    """Pushes copies of the corpus one after the other in time, and returns the number of lines."""
    first = min(map(int, TIMESTAMP.findall(next(read_pushes(options)))))
    last = max(map(int, TIMESTAMP.findall(deque(read_pushes(options), maxlen=1)[0])))
    factor = DAY_SECONDS * NANOS / options.copies / (last - first + 1)

    lines = 0
    for copy in range(options.copies):
        start = (end - DAY_SECONDS) * NANOS + copy * DAY_SECONDS * NANOS // options.copies
        for push in read_pushes(options):
            pieces = TIMESTAMP.split(push)
            pieces[1::2] = [b'["%d"' % (start + int((int(text) - first) * factor)) for text in pieces[1::2]]
            lines += len(pieces) // 2
            server.request(path, body=b"".join(pieces))
    return lines


def ask(server: Server, query: str, end: int, *, cached: bool) -> str:
    """Asks for the 24 hours before `end`, and returns the result as text that can be compared."""
    parameters: Parameters = {"query": query, "start": end - DAY_SECONDS, "end": end, "step": STEP_SECONDS}
    response = json.loads(server.request("/loki/api/v1/query_range", parameters, cached=cached))
    if response.get("warnings"):
        raise SystemExit(f"{query}: {response['warnings']}")
    return json.dumps(response["data"]["result"], sort_keys=True)


def warm_up(server: Server, end: int) -> None:
    """Reads all lines once, so that no question pays for the cold caches of the others."""
    ask(server, QUESTIONS["rare lines"], end, cached=False)


def ask_victorialogs(server: Server, query: str, end: int) -> str:
    body = server.request("/select/logsql/query", {"query": query, "start": end - DAY_SECONDS, "end": end})
    return "\n".join(sorted(body.decode().splitlines()))


def measure_dashboard(server: Server, end: int) -> None:
    """Prints the processor time of all questions together."""
    print("| dashboard of 24 hours | CPU, s | of the first |\n|---|---|---|")
    rounds = [
        ("first", 0),
        ("again", 0),
        ("one step later", STEP_SECONDS),
    ]
    costs = {}
    warm_up(server, end)
    for name, later in rounds:
        before = server.cpu_seconds()
        for query in QUESTIONS.values():
            ask(server, query, end - STEP_SECONDS + later, cached=True)
        costs[name] = server.cpu_seconds() - before
    for name, _ in rounds:
        print(f"| {name} | {costs[name]:.3f} | {costs[name] / costs['first']:.1%} |", flush=True)


def wait_for_members(server: Server, count: int) -> None:
    deadline = time.monotonic() + WAIT_SECONDS
    while time.monotonic() < deadline:
        members = json.loads(server.request("/ring", {"format": "json"}))["members"]
        if sum(member["alive"] and member["state"] == "active" for member in members) == count:
            return
        time.sleep(0.1)
    raise SystemExit(f"the cluster did not reach {count} members")


def measure(servers: list[Server], question: Callable[[Server], str], runs: int) -> Figures:
    """Asks the first server, and returns the medians."""
    seconds: list[float] = []
    cpu_seconds = []
    answers = set()
    while len(seconds) < runs and sum(seconds) < REPEAT_SECONDS:
        cpu_before = sum(server.cpu_seconds() for server in servers)
        began = time.perf_counter()
        answers.add(question(servers[0]))
        seconds.append(time.perf_counter() - began)
        cpu_seconds.append(sum(server.cpu_seconds() for server in servers) - cpu_before)
    if len(answers) > 1:
        raise SystemExit("the same question got different answers")
    return Figures(statistics.median(seconds), statistics.median(cpu_seconds), answers.pop())


class Table:
    """Prints a row for each size of the cluster, compared with the first."""

    def __init__(self, title: str, questions: list[str]) -> None:
        self.baseline: dict[str, Figures] = {}
        print(f"\n| {title} | {' | '.join(questions)} |")
        print("|---" * (len(questions) + 1) + "|")

    def add(self, count: int, row: dict[str, Figures]) -> None:
        cells = []
        for name, figures in row.items():
            first = self.baseline.setdefault(name, figures)
            if figures.answer != first.answer:
                raise SystemExit(f"{count} members give another answer to the question {name!r}")
            speed_up = first.seconds / figures.seconds
            cells.append(f"{figures.seconds:.2f} s, {speed_up:.1f}×, CPU {figures.cpu_seconds:.2f} s")
        print(f"| {count} | " + " | ".join(cells) + " |", flush=True)


def measure_queriers(bench: Bench, seed: str, options: argparse.Namespace) -> None:
    """Adds queriers step by step, and asks the first one."""
    table = Table(f"queriers of {options.share} cores", list(QUESTIONS))
    groups: list[Path] = []
    queriers: list[Server] = []
    with ExitStack() as stack:
        for count in sorted(options.queriers):
            while len(queriers) < count:
                name = f"querier-{len(queriers)}"
                groups.append(stack.enter_context(create_cgroup(options.cgroup, name)))
                arguments = [*member_arguments("querier", f"{LOOPBACK}:0"), "--join", seed]
                queriers.append(stack.enter_context(run_member(bench, name, arguments)))
                enter(groups[-1], queriers[-1])
            wait_for_members(queriers[0], count + 1)
            warm_up(queriers[0], bench.end)

            row = {}
            with limit_cores(groups, options.share):
                for name, query in QUESTIONS.items():
                    row[name] = measure(queriers, partial(ask, query=query, end=bench.end, cached=False), options.runs)
            table.add(count, row)


def measure_tailwater(bench: Bench, options: argparse.Namespace) -> None:
    with run_minio(find_program(options.minio), bench.folder / "minio") as variables:
        bench = replace(bench, variables=variables | {"TAILWATER_CLUSTER_SECRET": "secret-of-the-benchmark"})
        with run_member(bench, "ingester", []) as single:
            print(f"{load(single, Product.TAILWATER.push_path, options, bench.end)} lines\n", flush=True)
            single.request(Product.TAILWATER.flush_path, body=b"")

        # History consists of merged blocks, and no merge may run beside a measurement.
        with run_member(replace(bench, variables=bench.variables | EAGER_COMPACTOR), "ingester", []) as single:
            for _ in range(COMPACTOR_WAITS):
                single.settle(WAIT_SECONDS)
            measure_dashboard(single, bench.end)

        seed = f"{LOOPBACK}:{pick_port()}"
        with run_member(bench, "ingester", member_arguments("ingester", seed)):
            measure_queriers(bench, seed, options)


def measure_victorialogs(bench: Bench, options: argparse.Namespace) -> None:
    """The node that is asked shares the group of the first storage node, as a querier does both."""
    table = Table(f"storage nodes of {options.share} cores", list(LOGSQL_QUESTIONS))
    for count in sorted(options.queriers):
        with ExitStack() as stack:
            of_size = replace(bench, folder=Path(stack.enter_context(tempfile.TemporaryDirectory(dir=bench.folder))))
            names = [f"storage-{number}" for number in range(count)]
            groups = [stack.enter_context(create_cgroup(options.cgroup, name)) for name in names]
            nodes = [stack.enter_context(run_member(of_size, name, [])) for name in names]
            addresses = ",".join(f"{LOOPBACK}:{node.port}" for node in nodes)
            # The questions search whole lines, which VictoriaLogs would divide into fields.
            arguments = [f"-storageNode={addresses}", "-loki.disableMessageParsing"]
            asked = stack.enter_context(run_member(of_size, "asked", arguments))

            load(asked, Product.VICTORIALOGS.push_path, options, bench.end)
            asked.settle(WAIT_SECONDS)
            enter(groups[0], asked)
            for node, group in zip(nodes, groups):
                node.request(Product.VICTORIALOGS.flush_path, body=b"")
                node.settle(WAIT_SECONDS)
                enter(group, node)

            row = {}
            with limit_cores(groups, options.share):
                for name, query in LOGSQL_QUESTIONS.items():
                    question = partial(ask_victorialogs, query=query, end=bench.end)
                    row[name] = measure([asked, *nodes], question, options.runs)
            table.add(count, row)


def main(parser: argparse.ArgumentParser, arguments: list[str]) -> int:
    parser.add_argument("binary", type=find_program)
    parser.add_argument("corpus", type=Path)
    parser.add_argument("--product", choices=["tailwater", "victorialogs"], default="tailwater")
    parser.add_argument("--minio", default=os.environ.get("TAILWATER_TEST_MINIO", "minio"), help="MinIO's program")
    parser.add_argument("--queriers", type=int, nargs="+", default=[1, 2, 4, 8])
    parser.add_argument("--share", type=float, default=0.1, help="cores of each querier")
    parser.add_argument("--cgroup", type=Path, default=find_cgroup(), help="parent of the queriers' groups")
    parser.add_argument("--pushes", type=int, help="reads only the first pushes of the corpus")
    parser.add_argument("--copies", type=int, default=1, help="number of times that the corpus is loaded")
    parser.add_argument("--runs", type=int, default=5, help="most repetitions of a quick question")
    options = parser.parse_args(arguments)

    contender = Contender(options.product, Product(options.product), options.binary)
    end = int(time.time()) // STEP_SECONDS * STEP_SECONDS
    with tempfile.TemporaryDirectory() as folder:
        bench = Bench(contender, Path(folder), {}, end)
        if contender.product is Product.VICTORIALOGS:
            measure_victorialogs(bench, options)
        else:
            measure_tailwater(bench, options)
    return 0
