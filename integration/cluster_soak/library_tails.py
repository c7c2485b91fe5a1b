"""Tails of the Python client, which resume with their tokens."""

import asyncio
import contextlib
import math
import time

from benchmarks.common.pushes import NANOS
from tailwater import AsyncClient, AsyncTail, TailwaterError, Unavailable

from .checker import Entry
from .members import Member
from .report import wait_until
from .tails import CONNECT_SECONDS, Loss, NoConnectionError, Tail


async def wait_for_restart(member: Member) -> None:
    """Returns when the member has a new process, which is before that is ready."""
    process = member.process
    await wait_until(lambda: member.process is not process, math.inf)


class LibraryTail(Tail):
    kind = "tails of the Python client"

    async def _read(self, member: Member, seconds: float) -> None:
        try:
            async with AsyncClient("", member.url, tenant=self._ledger.tenant, timeout=CONNECT_SECONDS) as client:
                await self._read_from(client, member, seconds)
        except Unavailable as error:
            raise NoConnectionError(error) from error
        except TailwaterError as error:
            self._report.fail(f"{self._name} is ended by {member.name}: {error}")
            await asyncio.sleep(1)

    async def _read_from(self, client: AsyncClient, member: Member, seconds: float) -> None:
        tail = await client.tail(self._check.selection.query, resume=self._token)
        tail.on_missing = lambda missing: self._hear_of_loss(Loss(missing.reason))
        self._begin_connection(member)

        tokens: list[str | None] = []
        restarts = asyncio.create_task(self._follow_restarts(member, tail, tokens))
        # The timeout strikes only while no line waits, so the token covers all that were read.
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    async for line in tail:
                        self._receive(Entry(line.timestamp, line.labels.get("pod", ""), line.line))
                        tokens.append(tail.resume_token)
        finally:
            restarts.cancel()
            self._end_connection_of(tail, tokens)

    async def _follow_restarts(self, member: Member, tail: AsyncTail, tokens: list[str | None]) -> None:
        """The library resumes by itself at a restarted member. That is a connection like any other."""
        while True:
            await wait_for_restart(member)
            self._end_connection_of(tail, tokens)
            self._report.note(f"{self._name} waits for the restarted {member.name}, after the token {self._token}")

    def _end_connection_of(self, tail: AsyncTail, tokens: list[str | None]) -> None:
        self._end_connection([token for token in [*tokens, tail.resume_token] if token])
        tokens.clear()

    def _receive(self, entry: Entry) -> None:
        super()._receive(entry)
        if not self._habits.absence and not self._check.first_owed:
            self._report.measure("time from a line to a lasting tail", (time.time_ns() - entry.timestamp) / NANOS)
