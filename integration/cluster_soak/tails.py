"""Tails that move from querier to querier, and the judgement of the losses that they are told of."""

import asyncio
import contextlib
import random
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import dataclass
from typing import Self

from benchmarks.common.pushes import NANOS

from .checker import START_ERROR, Entry, TailCheck
from .ledger import Ledger
from .members import CREATION_GRACE_SECONDS, QUERIER, REAL_STORE, Cluster, Member
from .report import wait_until
from .selections import GRACE_PERIOD, WINDOW, Selection, WithoutPartner
from .tokens import has_history_left, logs_of

CONNECT_SECONDS = 8

# The record of a removed block names all batches of its flush, also those of the next day.
FLUSH_SPAN = 120 * NANOS

REASONS_OF_STORE = {"log_trimmed", "log_history_unreadable", "related_unreadable", "undecided"}


class NoConnectionError(Exception):
    """The member is down or not ready, so the tail tries another."""


@dataclass(frozen=True)
class Loss:
    reason: str
    cause: str | None = None
    lines: int = 0
    """0 if their number is unknown."""
    log: str | None = None
    batches: range = range(0)

    def overlaps(self, other: Self) -> bool:
        is_alike = (self.log, self.cause) == (other.log, other.cause)
        return is_alike and max(self.batches.start, other.batches.start) < min(self.batches.stop, other.batches.stop)


@dataclass(frozen=True)
class Habits:
    stay: tuple[float, float] = (3, 20)
    """The shortest and longest time of a connection, in seconds."""
    absence: float = 0
    """The longest time between two connections."""


class Tail(ABC):
    kind = "tails"
    """The name in the figures."""

    def __init__(
        self, cluster: Cluster, ledger: Ledger, selection: Selection, choices: random.Random, habits: Habits
    ) -> None:
        self._check = TailCheck(ledger, selection)
        self._cluster = cluster
        self._report = cluster.report
        self._ledger = ledger
        self._choices = choices
        self._habits = habits
        self._name = f"the tail {selection.query} of {ledger.tenant}"
        self._token: str | None = None
        self._full_stops = cluster.full_stops
        self._began_at = 0
        self._opened_at = 0
        """The same time among the timestamps of the ledger."""
        self._losses_of_connection: list[Loss] = []
        self._is_ending = False
        self._task = asyncio.create_task(self._run())

    async def wait_until_open(self) -> None:
        if not await wait_until(lambda: self._began_at or self._task.done(), self._cluster.patience):
            self._report.fail(f"{self._name} does not open")

    async def finish(self) -> None:
        """Waits for all lines that were pushed so far, and judges the tail."""
        self._is_ending = True
        end = len(self._ledger.numbers)
        deadline = time.monotonic() + self._cluster.patience
        while (missing := self._check.missing(end)) and time.monotonic() < deadline and not self._task.done():
            self._report.note(f"{self._name} waits for {len(missing)} lines, from {missing[0]} to {missing[-1]}")
            await asyncio.sleep(2)

        # Partners that are acknowledged while the task ends bring no lines any more.
        closed_at = time.time_ns()
        self._task.cancel()
        [outcome] = await asyncio.gather(self._task, return_exceptions=True)
        if isinstance(outcome, Exception):
            self._report.fail_with(f"{self._name} has broken", outcome)
        self._report.counts[self.kind] += 1
        self._report.add(self.kind, self._name, self._check.judge(end, closed_at))

    @abstractmethod
    async def _read(self, member: Member, seconds: float) -> None:
        """Reads one connection for at most that time."""

    def _choose_member(self, previous: Member | None) -> Member:
        return self._cluster.pick(self._choices, QUERIER, avoid=previous)

    async def _run(self) -> None:
        member = None
        while True:
            member = self._choose_member(member)
            try:
                await self._read(member, self._choices.uniform(*self._habits.stay))
            except NoConnectionError as error:
                self._report.counts[f"{self.kind}: failed connections"] += 1
                self._report.note(f"{self._name} cannot connect to {member.name}: {error}")
                await asyncio.sleep(self._choices.uniform(0.5, 2))
            else:
                await wait_until(lambda: self._is_ending, self._choices.uniform(0, self._habits.absence))

    def _begin_connection(self, member: Member) -> None:
        self._losses_of_connection.clear()
        self._check.may_repeat_history = self._cluster.full_stops > self._full_stops
        if self._began_at:
            self._report.counts[f"{self.kind}: reconnects"] += 1
        else:
            self._began_at = time.time_ns()
            self._opened_at = self._ledger.now()
            self._check.first_owed = len(self._ledger.numbers)
            self._name += f" from line {self._check.first_owed}"
        self._report.note(f"{self._name} is at {member.name}, after the token {self._token}")

    def _end_connection(self, tokens: list[str]) -> None:
        """Takes the tokens that the connection has brought, in their order."""
        read_logs = {log for token in set(tokens) for log in logs_of(token)}
        has_found_logs = self._token is not None and not read_logs <= logs_of(self._token)
        repeats = self._check.end_connection(self._opened_at, has_found_logs=has_found_logs)
        self._report.counts[f"{self.kind}: resumes that read a log which their token lacked"] += has_found_logs
        self._report.counts[f"{self.kind}: lines of history that such resumes repeated"] += repeats
        if tokens:
            self._token = tokens[-1]

    def _hear_of_loss(self, loss: Loss) -> None:
        text = f"{self._name} is told of a loss: {loss}"
        if any(map(loss.overlaps, self._losses_of_connection)):
            self._report.fail(f"{text}, of which it has just heard")
        self._losses_of_connection.append(loss)

        if explanation := self._explain(loss):
            name = " ".join(filter(None, [loss.reason, loss.cause]))
            self._report.counts[f"{self.kind}: reports of {name}, after {explanation}"] += 1
            self._report.note(text)
        else:
            self._report.fail(text)

    def _explain(self, loss: Loss) -> str | None:
        """Returns what the run has done to cause a report, and excuses the lines which that has put at risk."""
        if loss.reason == "undecided":
            self._check.undecided += loss.lines
        # The history of `not in` is incomplete if it has undecided lines.
        is_of_history = loss.reason == "log_history_unreadable" and self._reads_history_of_absence()
        if (loss.cause == "rejected" or is_of_history) and any(push.copies > 1 for push in self._ledger.pushes):
            return "a failed push"
        if loss.cause == "retention":
            self._check.excuse_before(self._ledger.expired_before)
            passed_at = self._ledger.push(self._check.resumed_after or 0).acknowledged_at or time.time_ns()
            if passed_at < self._ledger.expired_at + FLUSH_SPAN:
                return "an expiry"
            # WALs are flushed into a wrong store again, and their old lines then expire again.
            is_repeated = self._ledger.expired_before > 0 and self._may_meet_wrong_store()
            return "an expiry in a wrong store" if is_repeated else None
        if loss.reason not in REASONS_OF_STORE or loss.cause == "rejected":
            return None
        if self._ledger.hidden_before:
            self._check.excuse_before(self._ledger.hidden_before)
            return "a wrong manifest"
        if not self._may_meet_wrong_store():
            # Lost blocks name no batches, so only the start of a tail can rule them out.
            is_older = self._began_at < self._cluster.accepted_at + START_ERROR
            is_of_blocks = loss.reason == "log_trimmed" and loss.cause in (None, "data_loss")
            return "an accepted loss of unknown extent" if is_older and is_of_blocks else None

        if loss.cause == "lost":
            self._check.undecided_before = time.time_ns()
        # A wrong store lacks the lines of former members, and those that have left the WALs.
        elif self._cluster.store != REAL_STORE and self._cluster.swapped_at:
            self._check.excuse_before(self._cluster.swapped_at - self._ledger.age)
        return "a wrong store"

    def _reads_history_of_absence(self) -> bool:
        is_absence = isinstance(self._check.selection, WithoutPartner)
        return is_absence and (self._token is None or has_history_left(self._token))

    def _may_meet_wrong_store(self) -> bool:
        """The loss that is accepted afterwards is reported until the tail has passed its times."""
        covered_until = self._cluster.accepted_at + CREATION_GRACE_SECONDS * NANOS
        delay = 2 * WINDOW + GRACE_PERIOD + (self._habits.absence + self._habits.stay[1]) * NANOS
        return self._cluster.swapped_at is not None or self._estimate_progress() < covered_until + delay

    def _estimate_progress(self) -> int:
        """Outages can keep `not in` back for minutes, and short connections then do not catch up."""
        if not isinstance(self._check.selection, WithoutPartner):
            return time.time_ns()
        return self._began_at if self._check.newest is None else self._ledger.timestamp(self._check.newest)

    def _receive(self, entry: Entry) -> None:
        self._check.receive(entry)
        self._report.counts[f"{self.kind}: lines"] += 1


async def keep_open(open_tail: Callable[[], Tail], lifetime: Callable[[], float], stop: asyncio.Event) -> None:
    """Opens one tail after the other. Each owes the lines that are pushed after its handshake."""
    while not stop.is_set():
        tail = open_tail()
        await tail.wait_until_open()
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(stop.wait(), lifetime())
        await tail.finish()
