"""Kills, pauses, adds and removes the members of a cluster under load, and checks its tails, queries,
rules and imports against the acknowledged lines. It also causes the accidents of operators, with
folders, names, stores and manifests, makes members sick, and lets lines expire. It fails if a line
is lost without a warning or is repeated, if a tail is told of a loss that nothing explains, if a
requested kind of fault is never injected, and if the memory, threads or open files of a member
grow beyond their limits in the second half.

It needs Linux, Python 3.11 with `websockets`, MinIO and Prometheus. All processes are on loopback.
Sick members also need root, iproute2, iptables, e2fsprogs and libfaketime.
A run that fails keeps its folder, with the logs and resources of the members and a journal of all
requests.
"""

import argparse
import asyncio
import itertools
import json
import math
import os
import random
import shutil
import signal
import tempfile
import time
from collections.abc import Awaitable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from benchmarks.common.processes import find_program, read_status
from benchmarks.common.s3 import run_minio
from benchmarks.common.servers import LOOPBACK

from . import imports, machine
from .accidents import ACCIDENTS
from .audience import ENDINGS, Audience
from .faults import FAULTS, Faults
from .ledger import DocumentLedger, Ledger
from .members import CREATION_GRACE_SECONDS, INGESTER, QUERIER, Cluster, StuckError
from .pushes import BulkSender, Sender
from .queries import COUNTS, LINES, RELATED, Asker
from .report import Report
from .resources import Resources, disk_bytes
from .retention import Retention
from .rules import Rules
from .sickness import SICKNESSES, Sicknesses
from .tails import Tail

KINDS = FAULTS | ACCIDENTS | SICKNESSES
SIZES = {INGESTER: 5, QUERIER: 3}
LARGE_TENANT = "large"
TENANTS = (LARGE_TENANT, "small-1", "small-2", "small-3")
BULK_TENANT = "bulk"
SENDERS = ("a", "b")
ASKERS = 2
CORPUS_PUSHES = 50
PLAIN_CORPUS = ['level=info msg="order is paid"', '{"level":"error","msg":"card is declined"}']

# Lines per second of a sender. The large tenant has its peak in the second quarter of each wave.
BASE_RATE = 10
PEAK_RATE = 500
WAVE_SECONDS = 900

# Spared members warm up from this time until the run's half. Short runs lack the time.
SPARED_FROM_SECONDS = 30 * 60
MINUTES_FOR_GROWTH = 120

WARM_UP_SECONDS = 10
PROGRESS_SECONDS = 30
# The last fault and the final check may take this many times `--patience`.
OVERTIME_FACTOR = 8

# Flushes, merges, slices and orphaned logs are rare at this load with the defaults.
SETTINGS: dict[str, object] = {
    "common.replication_factor": 3,
    "cluster.secret": "secret-of-the-soak",
    "compactor.compaction_interval": "2m",
    "ingester.max_block_age": "1m",
    "ingester.orphan_after": "15s",
    "limits_config.creation_grace_period": f"{CREATION_GRACE_SECONDS}s",
    "limits_config.max_concurrent_tail_requests": 5000,
    "limits_config.max_query_series": 100_000,
    "querier.slice_lines": 20_000,
    # Tails that were away must read blocks.
    "ingester.wal.keep_mb": 1,
    "ingester.wal.segment_mb": 1,
    # A cache that is still filling looks like a leak.
    "ingester.log_memory_mb": 2,
    "querier.result_cache_mb": 1,
    "storage.cache_mb": 8,
}


def nested(settings: Mapping[str, object]) -> dict[str, Any]:
    tree: dict[str, Any] = {}
    for key, value in settings.items():
        if value == "":
            continue

        *sections, name = key.split(".")
        section = tree
        for level in sections:
            section = section.setdefault(level, {})
        section[name] = value
    return tree


def read_corpus(file: Path | None) -> list[str]:
    if file is None:
        return PLAIN_CORPUS
    with file.open("rb") as lines:
        pushes = [json.loads(line) for line in itertools.islice(lines, CORPUS_PUSHES)]
    return [entry[1].replace("#", "_") for push in pushes for stream in push["streams"] for entry in stream["values"]]


class Soak:
    def __init__(self, stack: ExitStack, cluster: Cluster, rules: Rules, options: argparse.Namespace) -> None:
        corpus = read_corpus(options.corpus)
        self._ledgers = [Ledger(tenant, corpus) for tenant in TENANTS]
        self._cluster = cluster
        self._report = cluster.report
        self._rules = rules
        self._options = options
        self._began = 0.0
        self._seconds: float = options.minutes * 60
        self._documents = DocumentLedger(BULK_TENANT, corpus)
        self._retention = Retention(cluster, corpus, self._seconds)
        self._pushed = [*self._ledgers, self._documents, self._retention.ledger]
        self._audience = Audience(cluster, self._ledgers, self._documents, self._choices("tails"))
        self._resources = Resources(cluster, self._progress)
        self._imported = Ledger(imports.TENANT, corpus, imports.age_of_history())
        self._importer = imports.Importer(cluster, self._imported, self._choices("imports"))
        self._importer.start_source(stack)

    async def run(self) -> None:
        # Requests to a paused member keep their threads, and must not hold up the others.
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(64))
        await self._start()

        async with asyncio.TaskGroup() as tasks:
            watches = list(map(tasks.create_task, [self._cluster.watch(), self._print_progress(), self._end_overdue()]))
            tails = await self._audience.open_lasting(self._retention)
            resources = await self._load()
            print(f"\n{resources}\n\n{self._cluster.resources('at the end')}\n", flush=True)
            if self._options.growth:
                print(f"{self._resources.judge(self._seconds / 3600)}\n", flush=True)
            await self._check_everything(tails)
            for watch in watches:
                watch.cancel()

    async def _end_overdue(self) -> None:
        await asyncio.sleep(self._seconds + OVERTIME_FACTOR * self._cluster.patience)
        for task in asyncio.all_tasks():
            self._report.note(repr(task))
        raise StuckError("it is overdue; the journal has the tasks that still wait")

    def _progress(self) -> float:
        return (time.monotonic() - self._began) / self._seconds

    async def _contain(self, name: str, part: Awaitable[None]) -> None:
        """Lets the other parts of a long run come to their verdicts if one breaks."""
        try:
            await part
        except Exception as error:  # noqa: BLE001
            self._report.fail_with(f"{name} have ended early", error)

    def _choices(self, purpose: str) -> random.Random:
        return random.Random(f"{self._options.seed} {purpose}")

    async def _start(self) -> None:
        for role, size in SIZES.items():
            for _ in range(size):
                await self._cluster.add(role)
        await self._cluster.wait_until_healed()

        await asyncio.gather(*map(self._rules.create, TENANTS))

    def _rate_of_large_tenant(self) -> float:
        # The quarters whose resources are compared need the same load, and thus whole waves.
        period = self._seconds / 4 if self._options.growth else self._seconds
        wave = period / math.ceil(period / WAVE_SECONDS)
        phase = (time.monotonic() - self._began) / wave % 1
        return PEAK_RATE if 0.25 <= phase < 0.5 else BASE_RATE

    async def _load(self) -> str:
        """Pushes and reads until the last fault has healed. Returns the resources before the first."""
        self._began = time.monotonic()
        stop = asyncio.Event()
        async with asyncio.TaskGroup() as tasks:
            for ledger in self._pushed:
                kind = BulkSender if ledger is self._documents else Sender
                rate = self._rate_of_large_tenant if ledger.tenant == LARGE_TENANT else lambda: BASE_RATE
                for name in SENDERS:
                    sender = kind(self._cluster, ledger, name, self._choices(f"sender {ledger.tenant} {name}"))
                    tasks.create_task(sender.run(rate, stop))
            for number in range(ASKERS):
                asker = Asker(self._cluster, self._choices(f"asker {number}"))
                tasks.create_task(self._contain("queries", asker.run([*self._pushed, self._imported], stop)))
            parts = {
                "changing tails": self._audience.keep_others_open(self._options.tails, stop),
                RELATED: Asker(self._cluster, self._choices(RELATED)).ask_related(self._ledgers, stop),
                "expiries": self._retention.run(stop),
                "imports": self._importer.run(stop),
                "samples of resources": self._resources.sample(),
                "snapshots of resources": self._resources.take_snapshots(),
            }
            for name, part in parts.items():
                tasks.create_task(self._contain(name, part))

            await asyncio.sleep(WARM_UP_SECONDS)
            resources = self._cluster.resources("at the start")
            await asyncio.gather(*(self._contain(f"faults of {role}s", self._cause_faults(role)) for role in SIZES))
            await asyncio.sleep(self._began + self._seconds - time.monotonic())
            stop.set()
        return resources

    async def _cause_faults(self, role: str) -> None:
        deadline = self._began + self._seconds
        spare_from = self._began + min(SPARED_FROM_SECONDS, self._seconds / 3) if self._options.growth else math.inf
        chosen = self._options.faults
        if role == INGESTER:
            of_ingesters = Sicknesses(self._cluster, self._choices(role), self._ledgers, self._imported)
            await of_ingesters.run({kind: KINDS[kind] for kind in chosen}, spare_from, deadline)
        else:
            faults = Faults(self._cluster, role, self._choices(role))
            await faults.run({kind: FAULTS[kind] for kind in chosen if kind in FAULTS}, spare_from, deadline)

    async def _check_everything(self, tails: list[Tail]) -> None:
        self._report.say("the load has ended; all lines are checked")
        began = time.monotonic()
        await asyncio.gather(*(self._contain("rules", self._rules.finish(ledger)) for ledger in self._ledgers))
        await asyncio.gather(*(self._contain("tails", tail.finish()) for tail in tails))

        for member in self._cluster.of_role(INGESTER):
            await self._cluster.flush(member)
        asker = Asker(self._cluster, self._choices("final queries"))
        await asyncio.gather(*map(asker.read_everything, [*self._pushed, self._imported]))
        await self._retention.finish(asker)
        self._report.measure("time of the final check", time.monotonic() - began)

        # An answer with a warning proves little, so a cluster must not pass by always warning.
        for kind in (LINES, COUNTS, RELATED):
            counts = self._report.counts
            if counts[f"{kind}: complete"] <= counts[f"{kind}: with a warning"] + counts[f"{kind}: failed"]:
                self._report.fail(f"most {kind} have failed or had a warning")

    async def _print_progress(self) -> None:
        """Also shows how many ingesters have taken lines of each tenant since the last time."""
        totals: dict[tuple[int, str], float] = {}
        while True:
            await asyncio.sleep(PROGRESS_SECONDS)
            ingesters = dict.fromkeys(TENANTS, 0)
            for member in filter(lambda member: member.is_up, self._cluster.of_role(INGESTER)):
                metrics = await self._cluster.metrics(member)
                for tenant in TENANTS:
                    total = metrics.get(f'tailwater_ingester_lines_total{{tenant="{tenant}"}}', 0)
                    ingesters[tenant] += total > totals.get((member.process.pid, tenant), 0)
                    totals[member.process.pid, tenant] = total

            spread = ", ".join(f"{tenant} {count}" for tenant, count in ingesters.items())
            lines = self._report.counts["lines acknowledged"]
            imported = self._report.counts["imports: lines"]
            found = f"{self._report.faults} faults found"
            self._report.say(f"{lines:,} lines, {imported:,} imported, {found}; ingesters per tenant: {spread}")


def setting(text: str) -> tuple[str, str]:
    key, value = text.split("=", 1)
    return key, value


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="soak", description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("corpus", type=Path, nargs="?", help="file with one JSON push per line, whose lines are sent")
    parser.add_argument("--minutes", type=float, default=120, help="time in which faults begin (default: 120)")
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="repeats the faults of a run")
    parser.add_argument(
        "--faults", nargs="+", choices=KINDS, default=list(KINDS), help="kinds of faults (default: all)"
    )
    parser.add_argument(
        "--set",
        type=setting,
        action="append",
        default=[],
        metavar="KEY=VALUE",
        help="a setting of all members; without a value, their default applies",
    )
    parser.add_argument(
        "--growth",
        action=argparse.BooleanOptionalAction,
        help=f"keeps some members alive, and judges their resources (default: from {MINUTES_FOR_GROWTH} minutes)",
    )
    parser.add_argument("--tails", type=int, default=500, help="further tails with different queries (default: 500)")
    parser.add_argument("--patience", type=float, default=300, help="seconds to wait for anything (default: 300)")
    parser.add_argument("--keep", action="store_true", help="keeps the folder of a run that passes too")
    parser.add_argument("--minio", default=os.environ.get("TAILWATER_TEST_MINIO", "minio"), help="MinIO's program")
    parser.add_argument("--prometheus", default="prometheus", help="Prometheus' program")

    options = parser.parse_args()
    if not 0 <= options.tails <= len(ENDINGS):
        parser.error(f"--tails is at most {len(ENDINGS)}")
    if options.growth is None:
        options.growth = options.minutes >= MINUTES_FOR_GROWTH
    for program in (options.binary.resolve(), options.minio, options.prometheus):
        if not shutil.which(program):
            parser.error(f"{program} is no program")
    missing = machine.missing_requirements()
    if missing and SICKNESSES.keys() & options.faults:
        others = " ".join(FAULTS | ACCIDENTS)
        parser.error(f"some faults need {', '.join(missing)}; these do not: --faults {others}")
    return options


def main() -> int:
    options = parse_options()
    if SICKNESSES.keys() & options.faults:
        machine.enter_namespaces()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    os.environ["no_proxy"] = LOOPBACK
    folder = Path(tempfile.mkdtemp(prefix="soak-"))
    print(f"seed {options.seed}, folder {folder}", flush=True)

    began = time.monotonic()
    with ExitStack() as stack:
        report = Report(stack.enter_context((folder / "journal").open("w", buffering=1)))
        variables = stack.enter_context(run_minio(find_program(options.minio), folder / "minio"))
        cluster = Cluster(options.binary.resolve(), folder, variables, report, options.patience)
        rules = Rules(stack, cluster, options.prometheus, folder)
        stack.callback(cluster.close)
        settings = SETTINGS | rules.settings() | Retention.settings(folder) | dict(options.set)
        cluster.config.write_text(json.dumps(nested(settings)))

        try:
            asyncio.run(Soak(stack, cluster, rules, options).run())
        except (Exception, KeyboardInterrupt) as error:  # noqa: BLE001
            report.fail_with("the run has ended early", error)
        cluster.report_panics()

    report.print_figures()
    times = os.times()
    seconds = time.monotonic() - began
    print(f"| cores of the checker | {(times.user + times.system) / seconds:.2f} |")
    print(f"| cores of the servers | {(times.children_user + times.children_system) / seconds:.2f} |")
    print(f"| peak memory of the checker | {read_status(os.getpid())['VmHWM'] // 1024} MiB |")
    print(f"| disk at the end | {disk_bytes(folder) >> 20} MiB |")
    print(f"\n{report.describe_memory()}")

    if report.faults:
        print(f"\nFAILED with {report.faults} faults and the seed {options.seed}. All logs are in {folder}.")
        return 1

    if not options.keep:
        shutil.rmtree(folder)
    print(f"\nPassed after {seconds / 60:.0f} minutes with the seed {options.seed}.")
    return 0
