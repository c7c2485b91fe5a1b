"""The lines that were pushed for a tenant, and the fate of each push.

Invariants:
* Lines are numbered from 0, and their timestamps grow with their numbers.
* A push is in the ledger before it is sent, and is acknowledged there after its answer. A reader
  that compares its own times with the ledger thus demands nothing that was not promised.

Times are Unix nanoseconds.
"""

import bisect
import re
import time
from collections.abc import Sequence
from dataclasses import dataclass

APP = "soak"
STREAMS_PER_PUSH = 4
LINE_SPACING = 1000
NUMBER = re.compile(r"#(\d+)#")


@dataclass
class Push:
    numbers: range
    first_timestamp: int
    pod: str
    copies: int = 0
    """Attempts that may have been stored, which are all but those without a connection."""
    acknowledged_at: int | None = None

    def is_acknowledged_before(self, time: int) -> bool:
        return self.acknowledged_at is not None and self.acknowledged_at < time


@dataclass(frozen=True)
class Selection:
    """The lines whose numbers end with this many sevens."""

    sevens: int = 0

    @property
    def spacing(self) -> int:
        return int(10**self.sevens)

    @property
    def query(self) -> str:
        selector = f'{{app="{APP}"}}'
        return f'{selector} |= "{"7" * self.sevens}#"' if self.sevens else selector

    def among(self, numbers: range) -> range:
        remainder = int("0" + "7" * self.sevens)
        return numbers[(remainder - numbers.start) % self.spacing :: self.spacing]


class Ledger:
    def __init__(self, tenant: str, corpus: Sequence[str], age: int = 0) -> None:
        """No line of the corpus may contain `#`, which marks the numbers."""
        self.tenant = tenant
        self.pushes: list[Push] = []
        self.unaudited: list[range] = []
        """Times for which rules may have read a wrong manifest before its audit."""
        self._corpus = corpus
        self._age = age
        self._push_of_line: list[Push] = []

    @property
    def numbers(self) -> range:
        return range(len(self._push_of_line))

    def now(self) -> int:
        """Returns the timestamp of a line that is added now."""
        return time.time_ns() - self._age

    def add(self, lines: int, pod: str, now: int) -> Push:
        first = len(self._push_of_line)
        # The added nanosecond keeps lines off the bounds of steps and ranges.
        timestamp = now // LINE_SPACING * LINE_SPACING + 1
        if first:
            timestamp = max(timestamp, self.timestamp(first - 1) + LINE_SPACING)

        push = Push(range(first, first + lines), timestamp, pod)
        self.pushes.append(push)
        self._push_of_line += [push] * lines
        return push

    def is_audited(self, time: int) -> bool:
        return not any(time in times for times in self.unaudited)

    def push(self, number: int) -> Push:
        return self._push_of_line[number]

    def timestamp(self, number: int) -> int:
        push = self.push(number)
        return push.first_timestamp + (number - push.numbers.start) * LINE_SPACING

    def stream(self, number: int) -> str:
        return f"{self.push(number).pod}-{number % STREAMS_PER_PUSH}"

    def text(self, number: int) -> str:
        line = self._corpus[number % len(self._corpus)]
        mark = f"{self.tenant}#{number}#"
        return f'{line[:-1]},"soak":"{mark}"}}' if line.endswith('"}') else f"{line} soak={mark}"

    def between(self, start: int, end: int) -> range:
        first = bisect.bisect_left(self.numbers, start, key=self.timestamp)
        return range(first, bisect.bisect_left(self.numbers, end, key=self.timestamp))

    def identify(self, timestamp: int, stream: str, text: str) -> int | None:
        """Returns the number of a line, or None unless exactly this line was pushed."""
        mark = NUMBER.search(text)
        if not mark or int(mark[1]) not in self.numbers:
            return None

        number = int(mark[1])
        is_equal = timestamp == self.timestamp(number) and stream == self.stream(number) and text == self.text(number)
        return number if is_equal else None
