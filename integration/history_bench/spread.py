"""Measures how much quicker several queriers answer than one, and what a repeated dashboard costs.

It needs root, for a cgroup per querier. All processes are real, and the blocks are in MinIO. The
corpus is a file with one JSON push per line, in the order of time. It is stretched over 24 hours.
"""

import argparse
import itertools
import json
import os
import statistics
import subprocess
import tempfile
import time
import urllib.parse
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from .corpus import NANOS
from .servers import LOOPBACK, REQUEST_TIMEOUT_SECONDS, Contender, Product, Server, free_port, running

DAY_SECONDS = 86_400
STEP_SECONDS = 120
CGROUP_PERIOD_MICROS = 20_000
MINIO_KEY = "spread-bench"
WAIT_SECONDS = 120

ALL = '{service_name=~".+"}'
QUESTIONS = {
    "chart by level": f"sum by (detected_level) (count_over_time({ALL}[{STEP_SECONDS}s]))",
    "chart of a regexp": f'sum by (service_name) (count_over_time({ALL} |~ "[0-9]{{3}}[a-f]" [{STEP_SECONDS}s]))',
    "chart of a template": f'sum(bytes_over_time({ALL} | line_format "{{{{ __line__ | lower }}}}" [{STEP_SECONDS}s]))',
    "rare lines": f'{ALL} |~ "[g-z][0-9]{{14}}[g-z]"',
}


@dataclass(frozen=True)
class Bench:
    contender: Contender
    folder: Path
    variables: dict[str, str]
    end: int
    """End of the corpus in Unix seconds, at a step."""


@contextmanager
def minio(program: str, folder: Path) -> Iterator[dict[str, str]]:
    """Runs MinIO, and yields the variables with which Tailwater uses it."""
    (folder / "logs").mkdir(parents=True)
    port = free_port()
    settings = {"MINIO_ROOT_USER": MINIO_KEY, "MINIO_ROOT_PASSWORD": MINIO_KEY, "MINIO_BROWSER": "off"}
    environment = settings | {"MINIO_UPDATE": "off", "HOME": str(folder.parent), "PATH": os.environ["PATH"]}
    command = [program, "server", "--quiet", "--address", f"{LOOPBACK}:{port}", str(folder)]
    with subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL) as process:
        try:
            wait_for_minio(port)
            yield {
                "TAILWATER_STORAGE_URL": "s3://logs",
                "TAILWATER_STORAGE_S3_ENDPOINT": f"http://{LOOPBACK}:{port}",
                "TAILWATER_STORAGE_S3_ALLOW_HTTP": "true",
                "TAILWATER_STORAGE_S3_FORCE_PATH_STYLE": "true",
                "TAILWATER_STORAGE_S3_REGION": "us-east-1",
                "TAILWATER_STORAGE_S3_ACCESS_KEY_ID": MINIO_KEY,
                "TAILWATER_STORAGE_S3_SECRET_ACCESS_KEY": MINIO_KEY,
            }
        finally:
            process.terminate()


def wait_for_minio(port: int) -> None:
    deadline = time.monotonic() + WAIT_SECONDS
    while time.monotonic() < deadline:
        with closing(HTTPConnection(LOOPBACK, port)) as connection:
            try:
                connection.request("GET", "/minio/health/cluster")
                if connection.getresponse().status == 200:
                    return
            except ConnectionError:
                pass
        time.sleep(0.1)
    raise SystemExit("MinIO did not become ready")


def default_cgroup() -> Path:
    """Returns the own group of version 1's cpu controller, or else the root of version 2."""
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        if "cpu" in controllers.split(","):
            return Path("/sys/fs/cgroup/cpu") / path.lstrip("/")
    return Path("/sys/fs/cgroup")


@contextmanager
def cgroup(folder: Path, share: float) -> Iterator[Path]:
    """Creates a group whose processes get a share of a core together."""
    quota = round(share * CGROUP_PERIOD_MICROS)
    folder.mkdir()
    try:
        if (folder / "cpu.max").exists():
            (folder / "cpu.max").write_text(f"{quota} {CGROUP_PERIOD_MICROS}")
        else:
            (folder / "cpu.cfs_period_us").write_text(str(CGROUP_PERIOD_MICROS))
            (folder / "cpu.cfs_quota_us").write_text(str(quota))
        yield folder
    finally:
        folder.rmdir()


@contextmanager
def process(bench: Bench, name: str, arguments: list[str]) -> Iterator[Server]:
    folder = bench.folder / name
    folder.mkdir(exist_ok=True)
    with running(bench.contender, folder, bench.variables, more_arguments=arguments) as server:
        yield server


def member_arguments(target: str, gossip: str) -> list[str]:
    return ["--target", target, "--grpc-listen", f"{LOOPBACK}:0", "--gossip-listen", gossip]


def read_pushes(corpus: Path, count: int | None) -> Iterator[dict[str, Any]]:
    with corpus.open("rb") as lines:
        yield from map(json.loads, itertools.islice(lines, count))


def entries_of(push: dict[str, Any]) -> list[list[Any]]:
    return [entry for stream in push["streams"] for entry in stream["values"]]


def load(server: Server, corpus: Path, count: int | None, copies: int, end: int) -> int:
    """Pushes copies of the corpus one after the other in time, and returns the number of lines."""
    extremes = []
    for push in read_pushes(corpus, count):
        times = [int(entry[0]) for entry in entries_of(push)]
        extremes += [min(times), max(times)]
    first = min(extremes)
    span = max(extremes) - first + 1

    lines = 0
    for copy in range(copies):
        for push in read_pushes(corpus, count):
            for entry in entries_of(push):
                offset = (copy * span + int(entry[0]) - first) * DAY_SECONDS * NANOS // (copies * span)
                entry[0] = str((end - DAY_SECONDS) * NANOS + offset)
                lines += 1
            server.request("/loki/api/v1/push", body=json.dumps(push).encode())
    server.request("/flush", body=b"")
    server.settle(WAIT_SECONDS)
    return lines


def ask(server: Server, query: str, end: int, *, cached: bool) -> str:
    """Asks for the 24 hours before `end`, and returns the result as text that can be compared."""
    parameters = {"query": query, "start": end - DAY_SECONDS, "end": end, "step": STEP_SECONDS}
    target = f"/loki/api/v1/query_range?{urllib.parse.urlencode(parameters)}"
    with closing(HTTPConnection(LOOPBACK, server.port, timeout=REQUEST_TIMEOUT_SECONDS)) as connection:
        connection.request("GET", target, headers={} if cached else {"Cache-Control": "no-cache"})
        response = connection.getresponse()
        body = response.read()
    if response.status != 200 or json.loads(body).get("warnings"):
        raise SystemExit(f"{query}: {response.status} {body[-300:].decode(errors='replace')}")
    return json.dumps(json.loads(body)["data"]["result"], sort_keys=True)


def measure_dashboard(server: Server, end: int) -> None:
    """Prints the processor time of all questions together."""
    print("| dashboard of 24 hours | CPU, s | of the first |\n|---|---|---|")
    rounds = [
        ("without the cache", 0, False),
        ("first", 0, True),
        ("again", 0, True),
        ("one step later", STEP_SECONDS, True),
    ]
    costs = {}
    for name, later, cached in [("warm-up", 0, False), *rounds]:
        before = server.cpu_seconds()
        for query in QUESTIONS.values():
            ask(server, query, end - STEP_SECONDS + later, cached=cached)
        costs[name] = server.cpu_seconds() - before
    for name, _, _ in rounds:
        print(f"| {name} | {costs[name]:.3f} | {costs[name] / costs['first']:.1%} |", flush=True)


def wait_for_members(server: Server, count: int) -> None:
    deadline = time.monotonic() + WAIT_SECONDS
    while time.monotonic() < deadline:
        members = json.loads(server.request("/ring", {"format": "json"}))["members"]
        if sum(member["alive"] and member["state"] == "active" for member in members) == count:
            return
        time.sleep(0.1)
    raise SystemExit(f"the cluster did not reach {count} members")


def measure_queriers(bench: Bench, seed: str, options: argparse.Namespace) -> None:
    """Adds queriers step by step, and prints the median time of each question at the first one."""
    print(f"\n| queriers of {options.share} cores | {' | '.join(QUESTIONS)} |")
    print("|---" * (len(QUESTIONS) + 1) + "|")
    answers: dict[str, str] = {}
    baselines: dict[str, float] = {}
    queriers: list[Server] = []
    with ExitStack() as stack:
        for count in sorted(options.queriers):
            while len(queriers) < count:
                name = f"querier-{len(queriers)}"
                group = stack.enter_context(cgroup(options.cgroup / f"tailwater-{os.getpid()}-{name}", options.share))
                arguments = [*member_arguments("querier", f"{LOOPBACK}:0"), "--join", seed]
                queriers.append(stack.enter_context(process(bench, name, arguments)))
                (group / "cgroup.procs").write_text(str(queriers[-1].process.pid))
            wait_for_members(queriers[0], count + 1)

            cells = []
            for name, query in QUESTIONS.items():
                times = []
                for _ in range(options.runs):
                    began = time.perf_counter()
                    answer = ask(queriers[0], query, bench.end, cached=False)
                    times.append(time.perf_counter() - began)
                    if answers.setdefault(name, answer) != answer:
                        raise SystemExit(f"{count} queriers give another answer to {query}")
                seconds = statistics.median(times)
                cells.append(f"{seconds:.2f} s, {baselines.setdefault(name, seconds) / seconds:.1f}×")
            print(f"| {count} | " + " | ".join(cells) + " |", flush=True)


def main() -> int:
    parser = argparse.ArgumentParser(prog="spread-bench", description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("corpus", type=Path)
    parser.add_argument("--minio", default=os.environ.get("TAILWATER_TEST_MINIO", "minio"), help="MinIO's program")
    parser.add_argument("--queriers", type=int, nargs="+", default=[1, 2, 4, 8])
    parser.add_argument("--share", type=float, default=0.1, help="cores of each querier")
    parser.add_argument("--cgroup", type=Path, default=default_cgroup(), help="parent of the queriers' groups")
    parser.add_argument("--pushes", type=int, help="reads only the first pushes of the corpus")
    parser.add_argument("--copies", type=int, default=3, help="number of times that the corpus is loaded")
    parser.add_argument("--runs", type=int, default=3)
    options = parser.parse_args()

    contender = Contender("tailwater", Product.TAILWATER, options.binary.resolve())
    end = int(time.time()) // STEP_SECONDS * STEP_SECONDS
    with tempfile.TemporaryDirectory() as folder, minio(options.minio, Path(folder) / "minio") as variables:
        bench = Bench(contender, Path(folder), variables | {"TAILWATER_CLUSTER_SECRET": "secret-of-spread-bench"}, end)
        with process(bench, "ingester", []) as single:
            lines = load(single, options.corpus, options.pushes, options.copies, end)
            print(f"{lines} lines\n")
            measure_dashboard(single, end)

        seed = f"{LOOPBACK}:{free_port()}"
        with process(bench, "ingester", member_arguments("ingester", seed)):
            measure_queriers(bench, seed, options)
    return 0
