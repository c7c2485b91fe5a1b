"""The lines that were pushed for a tenant, and the fate of each push.

Invariants:
* Lines are numbered from 0, and their timestamps grow with their numbers.
* A push is in the ledger before it is sent, and is acknowledged there after its answer. A reader
  that compares its own times with the ledger thus demands nothing that was not promised.

Times are Unix nanoseconds.
"""

import bisect
import json
import re
import time
from collections.abc import Sequence
from dataclasses import dataclass

from benchmarks.common.pushes import NANOS

APP = "soak"
STREAMS_PER_PUSH = 4
LINE_SPACING = 10_000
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


class Ledger:
    max_shift = 0
    """The nanoseconds that the server may add to a timestamp. Only equal lines are deduplicated."""

    def __init__(self, tenant: str, corpus: Sequence[str], age: int = 0) -> None:
        """No line of the corpus may contain `#`, which marks the numbers."""
        self.tenant = tenant
        self.pushes: list[Push] = []
        self.unaudited: list[range] = []
        """Times for which rules may have read a wrong manifest before its audit."""
        self.age = age
        """How far new lines lie in the past."""
        self.expired_before = 0
        """Retention may have removed the lines before this time."""
        self.expired_at = 0
        """The time of the last expiry."""
        self.hidden_before = 0
        """Until its repair, a wrong manifest may hide the blocks of lines before this time."""
        self._corpus = corpus
        self._push_of_line: list[Push] = []

    @property
    def numbers(self) -> range:
        return range(len(self._push_of_line))

    def now(self) -> int:
        """Returns the timestamp of a line that is added now."""
        return time.time_ns() - self.age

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

    def is_owed(self, number: int, asked_at: int) -> bool:
        """Returns true if a query without a warning must have the line."""
        return self.push(number).is_acknowledged_before(asked_at) and self.timestamp(number) >= self.expired_before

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
        mark = f"#{number}#{self.tenant}"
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
        is_on_time = 0 <= timestamp - self.timestamp(number) <= self.max_shift
        return number if is_on_time and stream == self.stream(number) and text == self.text(number) else None


class DocumentLedger(Ledger):
    """Lines that are JSON documents with their own labels and times."""

    # The server adds less than a microsecond to such times, and a nanosecond for each repeat.
    max_shift = 1100

    def text(self, number: int) -> str:
        seconds, nanos = divmod(self.timestamp(number), NANOS)
        written = f"{time.strftime('%Y-%m-%dT%H:%M:%S', time.gmtime(seconds))}.{nanos:09}Z"
        return json.dumps({"@timestamp": written, "app": APP, "pod": self.stream(number), "log": super().text(number)})
