"""Samples the memory, threads and open files of all members, and keeps what explains a growth."""

import asyncio
import contextlib
import os
import re
import time
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path

from benchmarks.common.processes import read_status

from .growth import FILES, MEMORY, POOL, THREADS, Sample, judge_growth, level, values_between
from .members import INGESTER, QUERIER, Cluster, Member, request

SAMPLE_SECONDS = 2
SNAPSHOTS = 24
TENTHS = range(5, 10)
TITLES = ["member", "resource", "last five tenths", "peak", "third quarter", "last quarter", "limit", "per hour"]
LOGS = "logs and replicas"
FILE_OF_LOG = re.compile(r"(\.wal|/lock)$")


def list_threads(pid: int) -> list[str]:
    names = []
    for task in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(OSError):
            names.append((task / "comm").read_text().strip())
    return sorted(names)


def list_files(pid: int) -> list[str]:
    targets = []
    for link in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(OSError):
            targets.append(os.readlink(link))
    return sorted(targets)


def measure(pid: int) -> dict[str, float] | None:
    """Returns None if the process has ended.

    Each lost or replaced folder leaves replicas of its log, which stay for an hour with a thread and
    some files. Their coming would look like a leak, and their going would hide one, so they are
    counted apart. A thread or a file that outlasts its log does count, as does a file that is open twice.
    """
    try:
        status = read_status(pid)
        # The pages of the program's file come and go.
        memory = (status["RssAnon"] + status["VmSwap"]) / 1024
        threads = list_threads(pid)
        files = list_files(pid)
    except (OSError, KeyError):
        return None

    of_logs = set(filter(FILE_OF_LOG.search, files))
    logs = len(set(map(os.path.dirname, of_logs)))
    pool = sum(name.startswith("tokio") for name in threads)
    others = len(threads) - pool - min(logs, threads.count("wal-sync"))
    return {MEMORY: memory, POOL: pool, THREADS: others, FILES: len(files) - len(of_logs), LOGS: logs}


def describe_course(samples: list[Sample], resource: str) -> list[str]:
    """Returns the cells with the levels and the peak of the second half."""
    fifths = [values_between(samples, resource, tenth / 10, (tenth + 1) / 10) for tenth in TENTHS]
    levels = ", ".join(f"{level(values):.0f}" for values in fifths if values)
    return [resource, levels, f"{max(values_between(samples, resource, 0.5, 1)):.0f}"]


def disk_bytes(folder: Path) -> int:
    total = 0
    for parent, _, names in os.walk(folder):
        for name in [".", *names]:
            with contextlib.suppress(OSError):
                total += os.stat(os.path.join(parent, name)).st_blocks * 512
    return total


class Resources:
    def __init__(self, cluster: Cluster, progress: Callable[[], float]) -> None:
        self._cluster = cluster
        self._report = cluster.report
        self._progress = progress
        self._samples: defaultdict[tuple[Member, float], list[Sample]] = defaultdict(list)
        """By member and the start of its process."""
        self._folder = cluster.folder / "resources"
        self._folder.mkdir()

    async def sample(self) -> None:
        """Returns after the first samples beyond the run's time."""
        with (self._folder / "samples.tsv").open("w", buffering=1) as table:
            print("time", "progress", "member", "pid", MEMORY, POOL, THREADS, FILES, LOGS, sep="\t", file=table)
            progress = 0.0
            while progress < 1:
                await asyncio.sleep(SAMPLE_SECONDS)
                progress = self._progress()
                now = time.strftime("%H:%M:%S", time.gmtime())
                for member in self._cluster.members:
                    if member.is_running and (values := measure(member.process.pid)):
                        self._samples[member, member.started_at].append(Sample(progress, values))
                        cells = [round(value, 1) for value in values.values()]
                        print(now, f"{progress:.4f}", member.name, member.process.pid, *cells, sep="\t", file=table)

    async def take_snapshots(self) -> None:
        """Saves the threads, files and metrics of the spared members at even intervals."""
        for number in range(1, SNAPSHOTS + 1):
            while self._progress() < number / SNAPSHOTS:
                await asyncio.sleep(1)
            for member in [member for member in self._cluster.members if member.is_spared and member.is_up]:
                metrics = await request(member.port, "/metrics")
                if member.is_running:
                    text = "\n".join([*list_threads(member.process.pid), *list_files(member.process.pid), metrics.text])
                    (self._folder / f"{member.name}-{number:02}.txt").write_text(text)

    def judge(self, run_hours: float) -> str:
        """Returns a table. Only spared members count, since others may have had no time to warm up."""
        rows = [TITLES, ["---"] * len(TITLES)]
        unjudged = {INGESTER, QUERIER}
        for (member, _), samples in self._samples.items():
            growths = judge_growth(samples, run_hours)
            if not growths or not member.is_spared:
                continue

            unjudged.discard(member.role)
            if member.role == INGESTER:
                rows.append([member.name, *describe_course(samples, LOGS), "", "", "none", ""])
            for growth in growths:
                figures = [f"{figure:.0f}" for figure in (growth.before, growth.after, growth.limit)]
                rows.append([member.name, *describe_course(samples, growth.resource), *figures, f"{growth.per_hour:+.1f}"])
                if growth.resource == MEMORY:
                    self._report.memory_growth[member.name] = growth.per_hour
                if not growth.is_within_limit:
                    self._report.fail(
                        f"{member.name} has grown from {growth.before:.1f} to {growth.after:.1f} ({growth.resource}), "
                        f"or by {growth.per_hour:.1f} per hour; see {self._folder}"
                    )

        for role in sorted(unjudged):
            self._report.fail(f"no {role} has lived through the second half, so a leak would not show")
        return "\n".join(f"| {' | '.join(row)} |" for row in rows)
