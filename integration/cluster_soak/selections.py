"""Queries whose lines follow from their numbers, so that the ledger knows the right result."""

import bisect
from dataclasses import dataclass

from benchmarks.common.pushes import NANOS

from .ledger import APP, STREAMS_PER_PUSH, Ledger

SELECTOR = f'{{app="{APP}"}}'
WINDOW = 60 * NANOS
GRACE_PERIOD = 30 * NANOS
"""The default of `querier.absence_grace_period`."""
PUSH_SPAN = 60 * NANOS
"""Members remember a failed push by the times of its attempts, and join those that are close."""


@dataclass(frozen=True)
class Selection:
    """The lines whose numbers end with these digits, of which the first is not 0."""

    ending: str = ""

    @property
    def spacing(self) -> int:
        return int(10 ** len(self.ending))

    @property
    def query(self) -> str:
        return f'{SELECTOR} |= "{self.ending}#"' if self.ending else SELECTOR

    def among(self, numbers: range) -> range:
        return numbers[(int("0" + self.ending) - numbers.start) % self.spacing :: self.spacing]

    def demands(self, ledger: Ledger, number: int, time: int) -> bool:
        """Returns false for one of its lines that a reader may lack at that time, although it is stored."""
        return True

    def permits(self, ledger: Ledger, number: int) -> bool:
        return number in self.among(ledger.numbers)

    def keep_decidable(self, ledger: Ledger, numbers: list[int]) -> list[int]:
        """Leaves out the lines that a tail may report as undecided."""
        return numbers


class Respelled(Selection):
    """An ending of two or more digits, in one of the forms that servers index in different ways."""

    @property
    def query(self) -> str:
        ending = self.ending
        forms = (
            super().query,
            f'{SELECTOR} |~ `#\\d*{ending}#`',
            f'{{app="{APP}", pod=~".+-{int(ending) % STREAMS_PER_PUSH}"}} |= "{ending}#"',
            f'{SELECTOR} |= "{ending}#" or "absent#{ending}" != "absent#"',
            f'{SELECTOR} | regexp `#(?P<number>\\d+)#` | number=~".*{ending}"',
        )
        return forms[int(ending) % len(forms)]


def relate(outer: str, operator: str, inner: str) -> str:
    """Relates the lines whose numbers differ only in the last digit."""
    parser = r"regexp `#(?P<ten>\d+)\d#`"
    stage = f'ten {operator} ({SELECTOR} |~ "{inner}#" | {parser}) within {WINDOW // NANOS}s'
    return f'{SELECTOR} |= "{outer}#" | {parser} | {stage}'


def is_partner(ledger: Ledger, number: int, partner: int, time: int) -> bool:
    """Returns true if the partner is within the line's window, and was acknowledged before that time."""
    if partner not in ledger.numbers or not ledger.push(partner).is_acknowledged_before(time):
        return False
    return abs(ledger.timestamp(partner) - ledger.timestamp(number)) <= WINDOW


@dataclass(frozen=True)
class WithPartner(Selection):
    """Of the lines that end with 2, those that are followed by one that ends with 77."""

    ending: str = "72"

    @property
    def query(self) -> str:
        return relate("2", "in", "77")

    def demands(self, ledger: Ledger, number: int, time: int) -> bool:
        return is_partner(ledger, number, number + 5, time)

    def permits(self, ledger: Ledger, number: int) -> bool:
        return super().permits(ledger, number) and number + 5 in ledger.numbers


@dataclass(frozen=True)
class WithoutPartner(Selection):
    """Of the lines that end with 7, those that do not follow one that ends with 02, 12 and so on to 82."""

    ending: str = "97"

    @property
    def query(self) -> str:
        return relate("7", "not in", "[0-8]2")

    def permits(self, ledger: Ledger, number: int) -> bool:
        if number % 10 != 7:
            return False
        decided_at = ledger.timestamp(number) + WINDOW + GRACE_PERIOD
        return super().permits(ledger, number) or not is_partner(ledger, number, number - 5, decided_at)

    def keep_decidable(self, ledger: Ledger, numbers: list[int]) -> list[int]:
        """Leaves out the lines with a failed push in their window, or near it.

        A window has up to 240,000 lines. Going through them for each line would hold up the load.
        """
        failed = [push.numbers for push in ledger.pushes if push.copies > 1]
        starts = [ledger.timestamp(lines[0]) - WINDOW - PUSH_SPAN for lines in failed]
        ends = [ledger.timestamp(lines[-1]) + WINDOW + PUSH_SPAN for lines in failed]

        decidable = []
        for number in numbers:
            timestamp = ledger.timestamp(number)
            begun = bisect.bisect_left(starts, timestamp)
            if not begun or ends[begun - 1] < timestamp:
                decidable.append(number)
        return decidable
