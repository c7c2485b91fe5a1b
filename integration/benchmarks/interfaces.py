"""Checks the web UI and the terminal viewer against their bounds of time, size and memory.

  bench interfaces BINARY BASELINE

The speed tests of both run at full length, with the two binaries in turns. Sizes, counts and memory
must keep their bounds in every run. The median of a time must keep its bound, or be at most 1.2
times the baseline's. Both binaries must thus be built with the same optimized profile.
"""

import argparse
import json
import math
import os
import statistics
import subprocess
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from .common.processes import find_program

ROOT = Path(__file__).resolve().parents[2]
SUITES = ("web", "terminal")
MAX_RATIO = 1.2


@dataclass(frozen=True)
class Figure:
    """One line that a speed test appends to the file in TAILWATER_TEST_FIGURES."""

    name: str
    value: float | None
    """None if the awaited event never came."""
    bound: float
    unit: str
    depends_on_machine: bool


@dataclass(frozen=True)
class Verdict:
    name: str
    unit: str
    value: float
    bound: float
    baseline: float | None
    """None if the baseline does not count for this figure."""

    @property
    def limit(self) -> float:
        # A baseline that timed out would permit anything.
        if self.baseline is None or math.isinf(self.baseline):
            return self.bound
        return max(self.bound, MAX_RATIO * self.baseline)

    @property
    def has_passed(self) -> bool:
        return self.value <= self.limit

    def format_row(self) -> str:
        baseline = "" if self.baseline is None else f"{self.baseline:.1f}"
        result = "passed" if self.has_passed else "**FAILED**"
        cells = [self.name, self.unit, f"{self.value:.1f}", baseline, f"{self.bound:.1f}", f"{self.limit:.1f}", result]
        return f"| {' | '.join(cells)} |"


def combine_runs(figures: Sequence[Figure]) -> float:
    """Is infinite after any timeout, which is a fault and not noise."""
    values = [figure.value for figure in figures if figure.value is not None]
    if len(values) < len(figures):
        return math.inf
    return statistics.median(values) if figures[0].depends_on_machine else max(values)


def judge(figures: Sequence[Figure], baseline: Sequence[Figure]) -> list[Verdict]:
    verdicts = []
    for name in dict.fromkeys(figure.name for figure in figures):
        runs = [figure for figure in figures if figure.name == name]
        baseline_runs = [figure for figure in baseline if figure.name == name and figure.depends_on_machine]
        baseline_value = combine_runs(baseline_runs) if baseline_runs else None
        bound = statistics.median(figure.bound for figure in runs)
        verdicts.append(Verdict(name, runs[0].unit, combine_runs(runs), bound, baseline_value))
    return verdicts


def measure(suite: str, binary: Path, *, times_only: bool) -> list[Figure]:
    """With `times_only`, the suite skips its long tests that measure no time."""
    commands = {
        "web": ["npm", "--prefix", "pkg/ui", "run", "speed"],
        "terminal": ["integration/terminal/run", str(binary), "test_speed"],
    }
    with tempfile.NamedTemporaryFile("r") as file:
        variables = {
            "TAILWATER_BIN": str(binary),
            "TAILWATER_TEST_LONG": "1",
            "TAILWATER_TEST_FIGURES": file.name,
            "TAILWATER_TEST_TIMES_ONLY": "1" if times_only else "",
        }
        result = subprocess.run(commands[suite], cwd=ROOT, env=os.environ | variables, check=False)
        figures = [Figure(**json.loads(line)) for line in file]

    if result.returncode != 0:
        raise SystemExit(f"the {suite} speed tests have failed with {binary}")
    if not figures:
        raise SystemExit(f"the {suite} speed tests have reported no figure")
    return figures


def main(parser: argparse.ArgumentParser, arguments: list[str]) -> int:
    parser.add_argument("binary", type=find_program)
    parser.add_argument("baseline", type=find_program)
    parser.add_argument("--only", choices=SUITES, help="runs one of the two suites")
    parser.add_argument("--runs", type=int, default=3, help="runs with each binary (default: 3)")
    options = parser.parse_args(arguments)
    if options.runs < 1:
        parser.error("--runs must be at least 1")

    have_passed = True
    for suite in [options.only] if options.only else SUITES:
        figures = []
        baseline = []
        for run in range(options.runs):
            baseline += measure(suite, options.baseline, times_only=True)
            figures += measure(suite, options.binary, times_only=run > 0)

        print("\n| figure | unit | value | baseline | bound | limit here | result |\n|---|---|---|---|---|---|---|")
        for verdict in judge(figures, baseline):
            print(verdict.format_row(), flush=True)
            have_passed &= verdict.has_passed
    return 0 if have_passed else 1
