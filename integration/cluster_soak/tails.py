"""Tails of the Python client that move from querier to querier with their tokens."""

import asyncio
import contextlib
import random
import time

from benchmarks.common.pushes import NANOS
from benchmarks.common.servers import LOOPBACK
from tailwater import AsyncClient, Missing, TailwaterError, Unavailable

from .checker import Entry, TailCheck
from .ledger import Ledger, Selection
from .members import QUERIER, REAL_STORE, Cluster, Member
from .report import wait_until
from .tokens import logs_of

STAY_SECONDS = (3, 20)
CONNECT_SECONDS = 5
SHORT_TAIL_SECONDS = 15


class Tail:
    def __init__(
        self, cluster: Cluster, ledger: Ledger, selection: Selection, choices: random.Random, absence: float = 0
    ) -> None:
        """Between two queriers, the tail stays away for up to `absence` seconds."""
        self.is_open = asyncio.Event()
        self._check = TailCheck(ledger, selection)
        self._cluster = cluster
        self._report = cluster.report
        self._ledger = ledger
        self._choices = choices
        self._absence = absence
        self._name = f"the tail {selection.query} of {ledger.tenant}"
        self._token: str | None = None
        self._full_stops = cluster.full_stops
        self._opened_at = 0
        self._is_ending = False
        self._task = asyncio.create_task(self._run())

    async def finish(self) -> None:
        """Waits for all lines that were pushed so far, and judges the tail."""
        self._is_ending = True
        end = len(self._ledger.numbers)
        deadline = time.monotonic() + self._cluster.patience
        while (missing := self._check.missing(end)) and time.monotonic() < deadline and not self._task.done():
            self._report.note(f"{self._name} waits for {len(missing)} lines, from {missing[0]} to {missing[-1]}")
            await asyncio.sleep(2)

        self._task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self._task
        self._report.counts["tails"] += 1
        self._report.add("tails", self._name, self._check.judge(end))

    async def _run(self) -> None:
        member = None
        while True:
            member = self._cluster.pick(self._choices, QUERIER, avoid=member)
            try:
                await self._read(member)
            except Unavailable as error:
                self._report.counts["tails: failed connections"] += 1
                self._report.note(f"{self._name} cannot connect to {member.name}: {error}")
            except TailwaterError as error:
                self._report.fail(f"{self._name} is ended by {member.name}: {error}")
                await asyncio.sleep(1)
            await wait_until(lambda: self._is_ending, self._choices.uniform(0, self._absence))

    async def _read(self, member: Member) -> None:
        url = f"http://{LOOPBACK}:{member.port}"
        async with AsyncClient("", url, tenant=self._ledger.tenant, timeout=CONNECT_SECONDS) as client:
            tail = await client.tail(self._check.selection.query, resume=self._token)
            tail.on_missing = self._hear_of_loss
            self._check.may_repeat_history = self._cluster.full_stops > self._full_stops
            if self.is_open.is_set():
                self._report.counts["tails: resumed at another querier"] += 1
            else:
                self._opened_at = time.time_ns()
                self._check.first_owed = len(self._ledger.numbers)
                self._name += f" from line {self._check.first_owed}"
                self.is_open.set()
            self._report.note(f"{self._name} is at {member.name}, after the token {self._token}")

            tokens = set()
            # The timeout strikes only while no line waits, so the token covers all that were read.
            try:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(self._choices.uniform(*STAY_SECONDS)):
                        async for line in tail:
                            self._receive(Entry(line.timestamp, line.labels.get("pod", ""), line.line))
                            tokens.add(tail.resume_token)
            finally:
                self._end_connection(tokens | {tail.resume_token})
                self._token = tail.resume_token

    def _end_connection(self, tokens: set[str | None]) -> None:
        read_logs = {log for token in tokens if token for log in logs_of(token)}
        has_found_logs = self._token is not None and not read_logs <= logs_of(self._token)
        repeats = self._check.end_connection(self._opened_at, has_found_logs=has_found_logs)
        self._report.counts["tails: resumes that read a log which their token lacked"] += has_found_logs
        self._report.counts["tails: lines of history that such resumes repeated"] += repeats

    def _hear_of_loss(self, missing: Missing) -> None:
        text = f"{self._name} is told of a loss: {missing}"
        if self._cluster.swapped_at is None:
            self._report.fail(text)
            return

        self._report.counts["tails: losses that a wrong store explains"] += 1
        self._report.say(text)
        # A wrong store lacks the lines of former members, which only a tail that was away needs.
        if self._absence and self._cluster.store != REAL_STORE:
            self._check.excuse_before(self._cluster.swapped_at)

    def _receive(self, entry: Entry) -> None:
        self._check.receive(entry)
        self._report.counts["tails: lines"] += 1
        if not self._absence and not self._check.first_owed:
            self._report.measure("time from a line to a lasting tail", (time.time_ns() - entry.timestamp) / NANOS)


async def open_short_tails(
    cluster: Cluster, ledgers: list[Ledger], choices: random.Random, stop: asyncio.Event
) -> None:
    """Opens one tail after the other. Each owes the lines that are pushed after its handshake."""
    while not stop.is_set():
        tail = Tail(cluster, choices.choice(ledgers), Selection(choices.randrange(3)), choices)
        await asyncio.wait_for(tail.is_open.wait(), cluster.patience)
        await wait_until(stop.is_set, SHORT_TAIL_SECONDS)
        await tail.finish()
