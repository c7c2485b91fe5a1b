"""Measures the cost of pushes and tails with `tailwater bench`, on fresh servers.

  bench cost BINARY cost       processor time, latency and memory under the usual loads
  bench cost BINARY growth     the same costs at ten times the streams, tenants, tails and data
  bench cost BINARY overload   stuck tails, too many pushes, a million streams

A rival for `cost` is another build (--rival-binary), or a running server with Loki's API and raised
limits (--rival URL --rival-pid PID). The exit code is 1 if a line was lost.
"""

import argparse
import json
import math
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

from .common.processes import find_program
from .common.products import run_tailwater
from .common.servers import LOOPBACK, Server, pick_port, run_server

ROOT = Path(__file__).resolve().parents[2]
QUANTILE = "quantile_over_time(0.99, {run} | logfmt | unwrap duration(duration) [1m]) by (status)"
FLAT_OUT = "--rate max --batch 1000 --tails 0 --connections 2"

PER_LINE = "server.cpu_us_per_pushed_line"
PER_PUSH = "server.cpu_us_per_push"
LATENCY = {f"100 equal tails, pushes of 50: {p}, ms": f"tails.latency.{p}_ms" for p in ("p50", "p90", "p99")}
# Each load, and the titles of its figures.
COSTS: dict[str, dict[str, str]] = {
    f"{FLAT_OUT} --streams 100 --flush": {
        "flat out, pushes of 1,000, flushes included: µs per line": PER_LINE,
        "  peak memory, MB": "server.peak_bytes",
    },
    "--rate 5000 --batch 5 --tails 0": {"1,000 pushes/s of 5 lines: µs per push": PER_PUSH},
    "--rate max --batch 20 --tails 0 --connections 4": {"flat out, pushes of 20 lines: µs per push": PER_PUSH},
    "--rate 20000 --batch 500": {"one tail, 20,000 lines/s, pushes of 500: µs per line": PER_LINE},
    "--rate 1000 --tails 500": {
        "500 equal tails, 1,000 lines/s: µs per delivered line": "server.cpu_us_per_delivered_line",
        "  p50, ms": "tails.latency.p50_ms",
    },
    "--rate 500 --batch 50 --tails 100": LATENCY,
    "--rate 300000 --duration 5s --batch 1000 --streams 100 --tails 0": {
        "quantile over 1.5 million lines, s": "query.median_seconds"
    },
}

Report = dict[str, Any]
Rival = Callable[[], AbstractContextManager[Server]]


@contextmanager
def run_fresh(binary: Path) -> Iterator[Server]:
    settings = (ROOT / "docs/bench.yaml").read_text()
    with tempfile.TemporaryDirectory() as folder, run_tailwater(binary, Path(folder), pick_port(), settings) as server:
        yield server


@contextmanager
def run_bare_server() -> Iterator[Server]:
    with tempfile.TemporaryDirectory() as folder:
        source = ROOT / "integration/src/bin/bare-server.rs"
        binary = f"{folder}/bare-server"
        subprocess.run(["rustc", "-O", "--edition", "2024", source, "-o", binary], check=True)

        port = pick_port()
        with run_server("bare-server", [binary, f"{LOOPBACK}:{port}", "bodies"], Path(folder), port) as server:
            yield server


def attach(url: str, pid: int) -> AbstractContextManager[Server]:
    return nullcontext(Server("rival", url, pid))


@dataclass
class Bench:
    """Runs `tailwater bench`, and remembers whether Tailwater lost lines."""

    binary: Path
    seconds: int
    lost: int = 0

    def start(self, server: Server, load: str, *more: str) -> subprocess.Popen[bytes]:
        duration = [] if "--duration" in load else ["--duration", f"{self.seconds}s"]
        target = ["--addr", server.url, "--pid", str(server.pid)]
        command = [str(self.binary), "bench", "--json", *duration, *target, *load.split(), *more]
        return subprocess.Popen(command, stdout=subprocess.PIPE)

    def finish(self, process: subprocess.Popen[bytes]) -> Report:
        output = process.communicate()[0]
        if not output:
            raise SystemExit(f"{process.args!r} has failed")

        report: Report = json.loads(output)
        self.lost += sum(report.get("tails", {}).get(key, 0) for key in ("lost", "dropped_and_told", "duplicates"))
        return report

    def run(self, server: Server, load: str, *more: str) -> Report:
        return self.finish(self.start(server, load, *more))


def read_figure(report: Report, path: str) -> float:
    value: Any = report
    for key in path.split("."):
        value = value[key]
    return math.nan if value is None else float(value)


def format_cell(cell: float | str) -> str:
    if isinstance(cell, str):
        return cell
    return f"{cell:.0f}" if cell >= 100 else f"{cell:.3g}"


def print_row(title: str, *cells: float | str) -> None:
    print(f"{title:<62}", *(f"{format_cell(cell):>8}" for cell in cells), flush=True)


def measure_idle_ms_per_second(server: Server, seconds: int) -> float:
    time.sleep(6)
    before = server.cpu_seconds()
    time.sleep(seconds)
    return (server.cpu_seconds() - before) / seconds * 1000


def run_own(bench: Bench, load: str, *more: str) -> Report:
    with run_fresh(bench.binary) as server:
        return bench.run(server, load, *more)


def run_rival(bench: Bench, rival: Rival, load: str, *more: str) -> Report:
    # With a copy of `bench`, lines that the rival loses do not fail the benchmark.
    with rival() as server:
        return replace(bench).run(server, load, *more)


def compare(bench: Bench, load: str, rival: Rival | None, turn: int, *more: str) -> list[Report]:
    """Returns the report of a fresh server, and that of the rival if there is one.

    They take turns to be first, because the system is still writing the first one's files during the second run.
    """
    if not rival:
        return [run_own(bench, load, *more)]
    if turn % 2 == 0:
        return [run_own(bench, load, *more), run_rival(bench, rival, load, *more)]
    other = run_rival(bench, rival, load, *more)
    return [run_own(bench, load, *more), other]


def print_medians(title: str, values: list[list[float]]) -> None:
    medians = [statistics.median(column) for column in zip(*values, strict=True)]
    print_row(title, *medians, *(other / medians[0] if medians[0] else "-" for other in medians[1:]))


def measure_costs(bench: Bench, rival: Rival | None, rounds: int) -> None:
    print_row(f"medians of {rounds} runs", "own", *(["rival", "ratio"] if rival else []))
    for load, figures in COSTS.items():
        more = ["--query", QUANTILE] if "query.median_seconds" in figures.values() else []
        runs = [compare(bench, load, rival, turn, *more) for turn in range(rounds)]
        for title, path in figures.items():
            scale = 1e6 if path.endswith("bytes") else 1
            print_medians(title, [[read_figure(report, path) / scale for report in run] for run in runs])
        if PER_PUSH in figures.values():
            runs = [compare(bench, load, run_bare_server, turn) for turn in range(rounds)]
            values = [[read_figure(report, PER_PUSH) for report in run] for run in runs]
            print_medians("  beside a bare server", values)

    with run_fresh(bench.binary) as own, rival() if rival else nullcontext() as compared:
        idle = [measure_idle_ms_per_second(server, bench.seconds) for server in (own, compared) if server]
        print_medians("idle: ms per second", [idle])


def time_query_ms(server: Server, query: str) -> float:
    times = []
    for _ in range(7):
        before = time.monotonic()
        server.request("/loki/api/v1/query_range", {"query": query, "since": "1h"})
        times.append((time.monotonic() - before) * 1000)
    return statistics.median(times)


def measure_load(bench: Bench, load: str, *more: str) -> dict[str, float]:
    report = run_own(bench, load, *more)
    query = {"ms per query": read_figure(report, "query.median_seconds") * 1000} if more else {}
    return {"µs per line": read_figure(report, PER_LINE), **query}


def print_pair(title: str, small: dict[str, float], large: dict[str, float]) -> None:
    for what, value in small.items():
        print_row(f"{title}: {what}", value, large[what], large[what] / value)


def measure_growth(bench: Bench) -> None:
    print_row("", "small", "large", "ratio")
    steady = "--rate 100000 --duration 20s --batch 1000 --connections 4 --tails 0 --flush"
    count = ["--query", "sum(count_over_time({run}[1m]))"]
    sizes = [measure_load(bench, f"{steady} --streams {streams}", *count) for streams in (10_000, 100_000)]
    print_pair("10,000 and 100,000 streams", *sizes)

    sizes = [measure_load(bench, f"{steady} --streams 4 --tenants {tenants}") for tenants in (1000, 10_000)]
    print_pair("1,000 and 10,000 tenants", *sizes)

    sizes = [measure_load(bench, f"--rate 20000 --batch 500 --filter-tails {tails}") for tails in (500, 5000)]
    print_pair("500 and 5,000 tails with filters", *sizes)

    with run_fresh(bench.binary) as server:
        sizes = []
        stored = 0.0
        for gigabytes in (2, 20):
            while stored < gigabytes * 1e9:
                last = bench.run(server, f"{FLAT_OUT} --streams 100 --flush --duration 3s --warmup 0s")
                stored += read_figure(last, "push.accepted") * read_figure(last, "load.size")
            # Merges of blocks would share the cores with the queries.
            while measure_idle_ms_per_second(server, 1) > 100:
                pass
            probe = bench.run(server, "--rate 200000 --duration 5s --batch 1000 --streams 100 --tails 0 --flush")
            everything = '{app="tailwater-bench"}'
            recent = f'{{bench="{probe["tag"]}"}}'
            sizes.append({
                "µs per line": read_figure(probe, PER_LINE),
                "newest 100 lines, ms": time_query_ms(server, everything),
                "count of a million lines, ms": time_query_ms(server, f"sum(count_over_time({recent}[1m]))"),
                "absent text in all lines, ms": time_query_ms(server, f'{everything} |= "no such text"'),
            })
        print_pair("2 and 20 GB", *sizes)


def overload(bench: Bench, title: str, server: Server, *runs: str) -> None:
    """Runs loads one after the other, beside and before a light one of another tenant."""
    light = "--rate 20 --batch 2 --org-id neighbour"
    beside = []
    accepted = 0.0
    refused = 0.0
    for load in runs:
        neighbour = bench.start(server, f"{light} --duration {load.split()[1]}")
        report = bench.run(server, load)
        accepted += read_figure(report, "push.accepted")
        refused += read_figure(report, "push.refused")
        beside.append(read_figure(bench.finish(neighbour), "tails.latency.p99_ms"))

    after = read_figure(bench.run(server, f"{light} --warmup 2s --duration 3s"), "tails.latency.p99_ms")
    peak_mb = (server.peak_mib() or math.nan) * 2**20 / 1e6
    print_row(title, accepted / 1e6, refused / 1e6, peak_mb, max(beside), after, bench.lost)


def measure_overload(bench: Bench) -> None:
    print_row("millions of lines; a neighbour's p99 in ms", "accepted", "refused", "peak MB", "beside", "after", "lost")
    with run_fresh(bench.binary) as server:
        stuck = "--duration 30s --rate 20000 --streams 100 --tails 10 --stuck-tails 100"
        overload(bench, "100 stuck tails beside 10 others, 20,000 lines/s", server, stuck)
    with run_fresh(bench.binary) as server:
        capacity = read_figure(bench.run(server, f"{FLAT_OUT} --streams 100"), "push.lines_per_second")
        flood = f"--duration 15s --rate {2 * capacity:.0f} --batch 1000 --streams 6400 --connections 64 --tails 0"
        overload(bench, f"twice the {capacity:,.0f} lines/s that it takes, 64 connections", server, flood)
    with run_fresh(bench.binary) as server:
        streams = "--duration 5s --rate 20000 --batch 1000 --streams 100000 --tails 0"
        overload(bench, "a million streams in a minute", server, *[streams] * 10)


def main(parser: argparse.ArgumentParser, arguments: list[str]) -> int:
    parser.add_argument("binary", type=find_program)
    parser.add_argument("table", choices=["cost", "growth", "overload"])
    parser.add_argument("--seconds", type=int, default=8, help="duration of a load (default: 8)")
    parser.add_argument("--rounds", type=int, default=4, help="runs of each load of `cost`, best even (default: 4)")
    rivals = parser.add_mutually_exclusive_group()
    rivals.add_argument("--rival-binary", type=find_program, metavar="BINARY")
    rivals.add_argument("--rival", metavar="URL")
    parser.add_argument("--rival-pid", type=int, metavar="PID")
    options = parser.parse_args(arguments)
    if bool(options.rival) != bool(options.rival_pid):
        parser.error("--rival and --rival-pid need each other")

    rival: Rival | None = None
    if options.rival:
        rival = partial(attach, options.rival, options.rival_pid)
    elif options.rival_binary:
        rival = partial(run_fresh, options.rival_binary)

    bench = Bench(options.binary, options.seconds)
    if options.table == "cost":
        measure_costs(bench, rival, options.rounds)
    elif options.table == "growth":
        measure_growth(bench)
    else:
        measure_overload(bench)

    if bench.lost:
        raise SystemExit(f"{bench.lost} lines were lost or repeated")
    return 0
