"""Collects the faults and figures of a run, and writes its journal."""

import asyncio
import time
import traceback
from collections import Counter, defaultdict
from collections.abc import Callable
from typing import TextIO

from .checker import Verdict

MAX_PRINTED_FAULTS = 50


class Report:
    def __init__(self, journal: TextIO) -> None:
        self.faults = 0
        self.counts: Counter[str] = Counter()
        self.longest: defaultdict[str, float] = defaultdict(float)
        self.memory_growth: dict[str, float] = {}
        """MiB per hour, by member."""
        self._journal = journal

    def note(self, text: str) -> None:
        """Writes to the journal, whose times are in UTC like those of the members' logs."""
        now = time.time()
        print(f"{time.strftime('%H:%M:%S', time.gmtime(now))}.{int(now % 1 * 1000):03} {text}", file=self._journal)

    def say(self, text: str) -> None:
        self.note(text)
        print(time.strftime("%H:%M:%S", time.gmtime()), text, flush=True)

    def fail(self, text: str) -> None:
        self.faults += 1
        if self.faults <= MAX_PRINTED_FAULTS:
            self.say(f"FAULT: {text}")
        else:
            self.note(f"FAULT: {text}")

    def fail_with(self, what: str, error: BaseException) -> None:
        self.note("".join(traceback.format_exception(error)))
        while isinstance(error, BaseExceptionGroup):
            error = error.exceptions[0]
        self.fail(f"{what}: {type(error).__name__}: {error}")

    def add(self, kind: str, reader: str, verdict: Verdict) -> None:
        self.counts[f"{kind}: repeats of unanswered pushes"] += verdict.excused_repeats
        for fault in verdict.faults:
            self.fail(f"{reader}: {fault}")

    def measure(self, name: str, seconds: float) -> None:
        self.longest[name] = max(self.longest[name], seconds)

    def describe_memory(self) -> str:
        if not self.memory_growth:
            return "Memory growth was not measured."
        rates = ", ".join(f"{member} {rate:+.1f}" for member, rate in sorted(self.memory_growth.items()))
        return f"Memory growth in MiB per hour: {rates}."

    def print_figures(self) -> None:
        print("\n| figure | value |\n|---|---|")
        for name, count in sorted(self.counts.items()):
            print(f"| {name} | {count:,} |")
        for name, seconds in sorted(self.longest.items()):
            print(f"| longest {name} | {seconds:.1f} s |")


async def wait_until(condition: Callable[[], object], seconds: float) -> bool:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        await asyncio.sleep(0.2)
    return True
