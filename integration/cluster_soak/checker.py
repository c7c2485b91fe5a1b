"""Compares what tails, queries and rules deliver with the ledger. It does no I/O.

* No reader may get a line that was not pushed, or that its query does not select.
* A reader must get each line that was acknowledged before it asked, unless it gets a warning.
* A log query must have no line twice. Tails and counts may have a line once for each attempt of its
  push that may have been stored (ADR 13). These excused repeats are counted. The attempts of
  documents get different timestamps, so all readers may have each of them.
"""

import itertools
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from benchmarks.common.pushes import NANOS

from .ledger import LINE_SPACING, STREAMS_PER_PUSH, Ledger
from .selections import Selection

TURN = 5 * NANOS
"""Interval and offset of all rules, and the window of the recording rule."""
ALERT_WINDOW = 20 * NANOS
START_ERROR = 10 * NANOS
"""By this much, a resumed tail may start too early in a log that its token does not name."""
MAX_LATENESS = 180 * NANOS
"""A tail that has got a line has passed all that were acknowledged this long before it."""
FOREVER = 1 << 63


class Entry(NamedTuple):
    timestamp: int
    stream: str
    text: str


class Point(NamedTuple):
    """The place of a count: a stream, or nothing for all, and the end of its window."""

    stream: str
    time: int


@dataclass
class Verdict:
    faults: list[str] = field(default_factory=list)
    excused_repeats: int = 0

    def add(self, what: str, cases: Sequence[object]) -> None:
        if cases:
            self.faults.append(f"{len(cases)} {what}, from {cases[0]} to {cases[-1]}")


@dataclass(frozen=True)
class Question:
    selection: Selection
    start: int
    end: int
    asked_at: int


class TailCheck:
    """The lines of one tail, over all its connections."""

    def __init__(self, ledger: Ledger, selection: Selection) -> None:
        self.ledger = ledger
        self.selection = selection
        self.first_owed = 0
        """Lines before this number are history, which may be missing."""
        self.may_repeat_history = False
        """Set after a restart of all members, when only times tell where the tail began."""
        self.may_repeat_all = False
        """Set for a client without tokens."""
        self.undecided = 0
        """The number of lines that `not in` has reported as skipped."""
        self.undecided_before = 0
        """The windows of earlier lines may reach into a loss."""
        # Of ten lines in a row, a filter passes at most one.
        self._lines_per_flag = min(selection.spacing, 10)
        self._seen = bytearray()
        self.newest: int | None = None
        self.resumed_after: int | None = None
        """The newest line of the earlier connections."""
        self._passed_silently: list[int] = []
        self._repeats: Counter[int] = Counter()
        self._repeats_of_connection: set[int] = set()
        self._foreign: list[Entry] = []

    def receive(self, entry: Entry) -> None:
        number = self.ledger.identify(*entry)
        if number is None or not self.selection.permits(self.ledger, number):
            self._foreign.append(entry)
            return

        is_repeatable = self.may_repeat_all or (self.may_repeat_history and number < self.first_owed)
        if self._has(number) and not is_repeatable:
            self._repeats[number] += 1
            self._repeats_of_connection.add(number)

        flag = number // self._lines_per_flag
        self._seen += bytes(max(0, flag + 1 - len(self._seen)))
        self._seen[flag] = True
        self.newest = max(number, self.newest or 0)

    def _has(self, number: int) -> bool:
        flag = number // self._lines_per_flag
        return flag < len(self._seen) and bool(self._seen[flag])

    def end_connection(self, opened_at: int, *, has_found_logs: bool) -> int:
        """Excuses one repeat of the end of history, if this connection has read a log that its token lacked.

        Returns the number of these repeats.
        """
        repeatable = self.ledger.between(opened_at - START_ERROR, opened_at) if has_found_logs else range(0)
        excused = Counter(number for number in self._repeats_of_connection if number in repeatable)
        self._repeats -= excused
        self._repeats_of_connection.clear()
        self.resumed_after = self.newest
        return len(excused)

    def excuse_before(self, time: int) -> None:
        self.excuse_below(self.ledger.between(0, time).stop)

    def excuse_below(self, end: int) -> None:
        """Takes a justified report, which does not cover the lines that earlier connections have passed."""
        if end <= self.first_owed:
            return

        passed_until = 0
        if self.resumed_after is not None:
            newest = self.ledger.push(self.resumed_after)
            passed_until = (newest.acknowledged_at or newest.first_timestamp) - MAX_LATENESS
        missing = [number for number in self.missing(end) if number >= self.first_owed]
        self._passed_silently += [n for n in missing if self.ledger.push(n).is_acknowledged_before(passed_until)]
        self.first_owed = end

    def missing(self, end: int, time: int = FOREVER) -> list[int]:
        """Returns the lines below the number `end` that have not come, acknowledged or not."""
        owed = itertools.chain(self._passed_silently, self.selection.among(range(self.first_owed, end)))
        absent = itertools.filterfalse(self._has, owed)
        missing = [number for number in absent if self.selection.demands(self.ledger, number, time)]
        later = [number for number in missing if self.ledger.timestamp(number) >= self.undecided_before]
        certain = self.selection.keep_decidable(self.ledger, later)
        return certain if len(missing) - len(certain) <= self.undecided else missing

    def judge(self, end: int, closed_at: int = FOREVER) -> Verdict:
        missing = self.missing(end, closed_at)
        verdict = Verdict()
        verdict.add("lines that were not pushed or not selected", self._foreign)
        verdict.add("lost lines", [number for number in missing if self.ledger.push(number).acknowledged_at])

        repeated = []
        for number, repeats in sorted(self._repeats.items()):
            if repeats < self.ledger.push(number).copies:
                verdict.excused_repeats += repeats
            else:
                repeated.append(number)
        verdict.add("repeated lines", repeated)
        return verdict


def judge_lines(
    ledger: Ledger, question: Question, entries: Iterable[Entry], *, limit: int, is_forward: bool, is_complete: bool
) -> Verdict:
    in_range = ledger.between(question.start, question.end)
    seen: Counter[int] = Counter()
    foreign = []
    for entry in entries:
        number = ledger.identify(*entry)
        if number is not None and number in in_range and question.selection.permits(ledger, number):
            seen[number] += 1
        else:
            foreign.append(entry)

    verdict = Verdict()
    verdict.add("lines that were not pushed or not selected", foreign)
    repeated = sorted(number for number, count in seen.items() if count > 1)
    if ledger.max_shift:
        repeated = [number for number in repeated if seen[number] > ledger.push(number).copies]
    verdict.add("repeated lines", repeated)
    if seen.total() > limit:
        verdict.faults.append(f"{seen.total()} lines at a limit of {limit}")
    if not is_complete:
        return verdict

    # An answer that has reached its limit owes only the lines up to its last one.
    if seen.total() >= limit:
        in_range = range(in_range.start, max(seen)) if is_forward else range(min(seen), in_range.stop)
    absent = (number for number in question.selection.among(in_range) if number not in seen)
    owed = (number for number in absent if ledger.is_owed(number, question.asked_at))
    lost = [number for number in owed if question.selection.demands(ledger, number, question.asked_at)]
    verdict.add("lost lines", lost)
    return verdict


class Bounds:
    """The lowest and highest right value of each count."""

    def __init__(self) -> None:
        self._owed: Counter[Point] = Counter()
        self._pushed: Counter[Point] = Counter()
        self._copies: Counter[Point] = Counter()

    def add(self, point: Point, lines: int, *, is_owed: bool, copies: int) -> None:
        self._owed[point] += lines * is_owed
        self._pushed[point] += lines
        self._copies[point] += lines * copies

    def judge(self, counts: Mapping[Point, float]) -> Verdict:
        verdict = Verdict()
        low = []
        high = []
        for point in sorted(counts.keys() | self._pushed.keys(), key=lambda point: point.time):
            count = counts.get(point, 0)
            case = f"{count:g} in place of {self._owed[point]} for {point.stream or 'all'} at {point.time // NANOS}"
            if count < self._owed[point]:
                low.append(case)
            elif count <= self._copies[point]:
                verdict.excused_repeats += max(0, round(count) - self._pushed[point])
            else:
                high.append(case)
        verdict.add("counts that are too low", low)
        verdict.add("counts that are too high", high)
        return verdict


def window_end(timestamp: int, step: int) -> int:
    return -(-timestamp // step) * step


def runs(ledger: Ledger, numbers: range, step: int) -> Iterator[tuple[range, int]]:
    """Yields the lines that share a push and a window, with the end of that window.

    Going through millions of single lines would hold up the load for seconds.
    """
    while numbers:
        first = numbers[0]
        timestamp = ledger.timestamp(first)
        end = window_end(timestamp, step)
        stop = min(numbers.stop, ledger.push(first).numbers.stop, first + (end - timestamp) // LINE_SPACING + 1)
        run = range(first, stop, numbers.step)
        yield run, end
        numbers = numbers[len(run) :]


def judge_counts(
    ledger: Ledger, question: Question, counts: Mapping[Point, float], *, step: int, is_complete: bool, is_flushed: bool
) -> Verdict:
    """Judges lines per stream and step. Once all lines are in blocks, no repeat is excused."""
    bounds = Bounds()
    for run, end in runs(ledger, question.selection.among(ledger.between(question.start, question.end)), step):
        push = ledger.push(run[0])
        is_owed = is_complete and ledger.is_owed(run[0], question.asked_at)
        copies = 1 if is_flushed and not ledger.max_shift else push.copies
        for index, number in enumerate(run[:STREAMS_PER_PUSH]):
            lines = len(run[index::STREAMS_PER_PUSH])
            bounds.add(Point(ledger.stream(number), end), lines, is_owed=is_owed, copies=copies)
    return bounds.judge(counts)


def judge_samples(ledger: Ledger, samples: Mapping[Point, float]) -> Verdict:
    """Judges the recorded lines per turn. A line that came after its turn may be missing."""
    bounds = Bounds()
    for run, end in runs(ledger, ledger.numbers, TURN):
        push = ledger.push(run[0])
        is_owed = push.is_acknowledged_before(end + TURN) and ledger.is_audited(end)
        bounds.add(Point("", end), len(run), is_owed=is_owed, copies=push.copies)
    return bounds.judge(samples)


@dataclass(frozen=True)
class Notification:
    stream: str
    resolved_at: int | None


def judge_alerts(ledger: Ledger, notifications: Iterable[Notification]) -> Verdict:
    """Judges an alert that fires for each stream while its window has lines, after all have ended."""
    by_stream = defaultdict(list)
    for notification in notifications:
        by_stream[notification.stream].append(notification)

    # The lines of streams whose pushes were in time for their first turn.
    timely: defaultdict[str, list[int]] = defaultdict(list)
    streams = set()
    for push in ledger.pushes:
        for number in push.numbers[:STREAMS_PER_PUSH]:
            streams.add(ledger.stream(number))
            if push.is_acknowledged_before(push.first_timestamp + TURN) and ledger.is_audited(push.first_timestamp):
                timely[ledger.stream(number)].append(ledger.timestamp(number))

    silent = []
    early = []
    for stream, timestamps in timely.items():
        ends = [notification.resolved_at for notification in by_stream[stream] if notification.resolved_at]
        has_fired = any(notification.resolved_at is None for notification in by_stream[stream])
        if not has_fired or (ends and max(ends) < timestamps[-1]):
            silent.append(stream)
        judged = filter(ledger.is_audited, ends)
        if any(0 < end - TURN - time < ALERT_WINDOW for end, time in itertools.product(judged, timestamps)):
            early.append(stream)

    verdict = Verdict()
    verdict.add("alerts of streams that were not pushed", sorted(by_stream.keys() - streams))
    verdict.add("streams with lines and no alert", silent)
    verdict.add("alerts that were resolved while they had lines", early)
    unresolved = [stream for stream, sent in by_stream.items() if sent and sent[-1].resolved_at is None]
    verdict.add("alerts that were not resolved", unresolved)
    return verdict
