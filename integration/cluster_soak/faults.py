"""Injects faults into the members of one role.

An acknowledged push is on two ingesters, so one ingester fails at a time, and the next only after
the cluster has healed. Queriers keep no lines, and one of them fails at a time beside that.
Each role draws its faults from a generator of its own, so the seed fixes their order and lengths.

A process that lives for minutes shows no leak. From some time on, a few members are therefore spared
the faults that would end them. The seed does not fix the fault with which that begins.
"""

import asyncio
import random
import shutil
import signal
import time
from collections.abc import Awaitable, Callable, Mapping
from typing import Self

from .members import INGESTER, QUERIER, Cluster, Member, StuckError, request
from .report import wait_until
from .schedule import Schedule

# Some outages end before the others notice them, and some outlast `ingester.orphan_after`.
OUTAGE_SECONDS = (0.5, 3, 7, 12, 30)
REST_SECONDS = (3, 15)
FLUSHED = "all lines of this node are in blocks"

SPARED_MEMBERS = {INGESTER: 2, QUERIER: 1}
# All other kinds may end the member that they are given.
ENDING_NONE = {"pause", "no-calls-in", "no-calls-out", "no-store", "thin-link"}


class NotInjectedError(Exception):
    """A fault could not take effect. The cluster is as it was before the attempt."""


class Faults:
    def __init__(self, cluster: Cluster, role: str, choices: random.Random) -> None:
        self._cluster = cluster
        self._report = cluster.report
        self._role = role
        self._choices = choices

    async def run(
        self, kinds: Mapping[str, Callable[[Self, Member], Awaitable[None]]], spare_from: float, deadline: float
    ) -> None:
        """Causes all kinds in turn, or only waits if there are none. A fault that has begun is completed."""
        schedule = Schedule(kinds, self._choices)
        while True:
            await self._rest()
            async with self.turn_of(self._role):
                if time.monotonic() > deadline:
                    break

                was_sparing = schedule.is_sparing
                kind = schedule.choose(wants_to_spare=time.monotonic() > spare_from and self._may_spare())
                if schedule.is_sparing and not was_sparing:
                    self._spare_oldest()
                if kind is None:
                    continue

                try:
                    await kinds[kind](self, self._choose_member(kind))
                except NotInjectedError as reason:
                    self._report.say(f"{kind} was left out, because {reason}")
                    self._report.counts[f"faults of {self._role}s that were left out: {kind}"] += 1
                else:
                    schedule.injections[kind] += 1
                    self._report.counts[f"faults of {self._role}s: {kind}"] += 1

        if missing := schedule.never_injected():
            self._report.fail(
                f"never injected into {self._role}s: {', '.join(missing)}; raise --minutes, or choose other --faults"
            )

    def _may_spare(self) -> bool:
        """Until ingesters are spared, one of their faults may restart the queriers too."""
        return self._role == INGESTER or any(member.is_spared for member in self._cluster.members)

    def _spare_oldest(self) -> None:
        by_age = sorted(self._cluster.of_role(self._role), key=lambda member: member.started_at)
        for member in by_age[: SPARED_MEMBERS[self._role]]:
            member.is_spared = True
            self._report.say(f"{member.name} is spared from now on")

    def _choose_member(self, kind: str) -> Member:
        members = self._cluster.of_role(self._role)
        return self._choices.choice([member for member in members if kind in ENDING_NONE or not member.is_spared])

    def turn_of(self, role: str) -> asyncio.Lock:
        return self._cluster.turns[role]

    async def kill(self, member: Member) -> None:
        await self._interrupt(member, signal.SIGKILL, "is killed")
        await self._wait_for_exit(member)
        await self._cluster.start(member)

    async def lose(self, member: Member) -> None:
        await self._interrupt(member, signal.SIGKILL, "is killed and loses its folder")
        await self._wait_for_exit(member)
        self._discard(member)
        await self._add(self._choices.choice([member.name, None]))

    async def pause(self, member: Member) -> None:
        await self._interrupt(member, signal.SIGSTOP, "is paused")
        member.resume()

    async def restart(self, member: Member) -> None:
        await self._interrupt(member, signal.SIGTERM, "is stopped")
        await self._wait_for_exit(member)
        await self._cluster.start(member)

    async def shrink(self, member: Member) -> None:
        await self._remove(member)
        await self._rest()
        await self._add()

    async def grow(self, member: Member) -> None:
        await self._add()
        await self._rest()
        await self._remove(member)

    async def _rest(self) -> None:
        await asyncio.sleep(self._choices.uniform(*REST_SECONDS))
        if self._role == INGESTER:
            await self._cluster.wait_until_healed()

    async def _interrupt(self, member: Member, number: int, what: str) -> None:
        seconds = self._choices.choice(OUTAGE_SECONDS)
        self._report.say(f"{member.name} {what}, for {seconds} s")
        member.interrupt(number)
        await asyncio.sleep(seconds)

    async def _wait_for_exit(self, member: Member) -> None:
        if not await wait_until(lambda: member.process.poll() is not None, self._cluster.patience):
            raise StuckError(f"{member.name} does not end")
        if member.process.returncode not in (0, -signal.SIGKILL):
            self._report.fail(f"{member.name} has ended with {member.process.returncode}")

    async def _add(self, name: str | None = None) -> None:
        member = await self._cluster.add(self._role, name)
        self._report.say(f"{member.name} has joined with an empty folder")

    async def _remove(self, member: Member) -> None:
        """Follows "Adding and removing members" in docs/cluster.md."""
        self._report.say(f"{member.name} is removed")
        deadline = time.monotonic() + self._cluster.patience
        while True:
            if member.role == INGESTER:
                response = await request(member.port, "/flush", body={}, timeout=self._cluster.patience)
                self._report.note(f"{member.name} answers the flush with {response}")
            member.interrupt(signal.SIGTERM)
            await self._wait_for_exit(member)

            last_line = member.log.read_text(errors="replace").splitlines()[-1]
            if member.role != INGESTER or FLUSHED in last_line:
                self._discard(member)
                return
            if time.monotonic() > deadline:
                raise StuckError(f"{member.name} cannot be removed: {last_line}")

            self._report.say(f"{member.name} starts again, because its log ends with: {last_line}")
            self._report.counts["removals that had to be repeated"] += 1
            await self._cluster.start(member)
            await self._cluster.wait_until_healed()

    def _discard(self, member: Member) -> None:
        self._cluster.members.remove(member)
        if member.data.exists():
            shutil.rmtree(member.data)


FAULTS: dict[str, Callable[[Faults, Member], Awaitable[None]]] = {
    "kill": Faults.kill,
    "lose": Faults.lose,
    "pause": Faults.pause,
    "restart": Faults.restart,
    "shrink": Faults.shrink,
    "grow": Faults.grow,
}
