"""Judges whether a process has grown in the second half of a run. It does no I/O.

The last quarter of the run is compared with the third, which has the same load. Queries and faults
cause peaks, and a leak raises the level between them. So the level of a time is its lower quartile.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

MEMORY = "memory, MiB"
POOL = "threads of the pool"
THREADS = "other threads"
FILES = "open files"

# Memory is judged by its rate, so that neither a short run nor a large process hides a leak.
MAX_MIB_PER_HOUR = 24

# A count may rise by this share, or by these amounts if they are larger. The pool stays as large
# as a burst has made it while there is work.
ALLOWED_SHARE = 0.1
ALLOWED_AMOUNTS = {POOL: 12, THREADS: 2, FILES: 6}


class Sample(NamedTuple):
    progress: float
    """The share of the run's time that has passed."""
    values: Mapping[str, float]


class Growth(NamedTuple):
    resource: str
    before: float
    after: float
    hours: float
    """The time between the two levels."""

    @property
    def per_hour(self) -> float:
        return (self.after - self.before) / self.hours

    @property
    def limit(self) -> float:
        if self.resource == MEMORY:
            return self.before + MAX_MIB_PER_HOUR * self.hours
        return self.before + max(self.before * ALLOWED_SHARE, ALLOWED_AMOUNTS[self.resource])

    @property
    def is_within_limit(self) -> bool:
        return self.after <= self.limit


def values_between(samples: Sequence[Sample], resource: str, start: float, end: float) -> list[float]:
    return [sample.values[resource] for sample in samples if start <= sample.progress < end]


def level(values: Sequence[float]) -> float:
    return sorted(values)[len(values) // 4]


def judge_growth(samples: Sequence[Sample], run_hours: float) -> list[Growth]:
    """Returns nothing for a process that has not lived through the whole second half."""
    if not samples or samples[0].progress > 0.5 or samples[-1].progress < 1:
        return []

    growths = []
    for resource in (MEMORY, *ALLOWED_AMOUNTS):
        before = values_between(samples, resource, 0.5, 0.75)
        after = values_between(samples, resource, 0.75, 1)
        if before and after:
            growths.append(Growth(resource, level(before), level(after), run_hours / 4))
    return growths
