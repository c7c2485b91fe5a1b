"""Ingesters that run and do not work. No other member fails meanwhile.

Invariants:
* From `DETOUR_SECONDS` on, no push fails, unless it is sent to a member that is cut off itself.
* `tailwater cluster --check` names the sick member and no other, at every member. Before and after,
  it names none.
"""

import asyncio
import re
import signal
import time
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager
from pathlib import Path

from . import machine
from .accidents import Accidents
from .faults import NotInjectedError
from .members import QUERIER, Member

DETOUR_SECONDS = 15
SICK_SECONDS = 40
CLOCK_ERROR_SECONDS = -120


def port_of(address: str) -> int:
    return int(address.rpartition(":")[2])


async def wait_for_append(member: Member) -> bool:
    """A member in no subset and without replicas writes nothing, and cannot notice that its disk is frozen."""
    deadline = time.monotonic() + SICK_SECONDS
    while not machine.is_appending(member.process.pid):
        if time.monotonic() > deadline:
            return False
        await asyncio.sleep(0.1)
    return True


class Sicknesses(Accidents):
    async def stalled_disk(self, member: Member) -> None:
        await self._restart_after(member, lambda: machine.mount_own_disk(member.data))
        try:
            await self._suffer(member, "has a stalled disk", machine.frozen(member.data), needs_append=True)
        except NotInjectedError:
            await self._restore_disk(member)
            raise
        await self._restore_disk(member)

    async def _restore_disk(self, member: Member) -> None:
        await self._restart_after(member, lambda: machine.unmount_own_disk(member.data))

    async def no_calls_in(self, member: Member) -> None:
        rule = machine.packet_rule(*machine.made_to(port_of(member.grpc)), "-j", "DROP")
        await self._suffer(member, "cannot be called", rule)

    async def no_calls_out(self, member: Member) -> None:
        rule = machine.packet_rule(*self._calls_of(member), "-j", "DROP")
        await self._suffer(member, "cannot call", rule, is_cut_off=True)

    async def no_store(self, member: Member) -> None:
        store = port_of(self._cluster.variables["TAILWATER_STORAGE_S3_ENDPOINT"])
        rule = machine.packet_rule(*machine.made_by(member.group, [store]), "-j", "DROP")
        await self._suffer(member, "has no store", rule)

    async def thin_link(self, member: Member) -> None:
        link = machine.thin_link(self._calls_of(member), machine.made_to(port_of(member.grpc)))
        await self._suffer(member, "has a thin link", link, is_cut_off=True)

    async def wrong_clock(self, member: Member) -> None:
        file = member.data.with_suffix(".clock")
        await self._restart_after(member, lambda: member.variables.update(machine.movable_clock(file)))
        member.variables.clear()
        if "libfaketime" not in Path(f"/proc/{member.process.pid}/maps").read_text():
            raise NotInjectedError("a static binary cannot load libfaketime")
        await self._suffer(member, "has a wrong clock", machine.moved_clock(file, CLOCK_ERROR_SECONDS))

    def _calls_of(self, member: Member) -> list[object]:
        return machine.made_by(member.group, [port_of(other.grpc) for other in self._cluster.members])

    async def _restart_after(self, member: Member, change: Callable[[], None]) -> None:
        member.interrupt(signal.SIGTERM)
        await self._wait_for_exit(member)
        await asyncio.to_thread(change)
        await self._cluster.start(member)
        await self._cluster.wait_until_healed()

    async def _suffer(
        self,
        member: Member,
        what: str,
        sickness: AbstractContextManager[None],
        *,
        is_cut_off: bool = False,
        needs_append: bool = False,
    ) -> None:
        await self._expect("a check without a finding", lambda: self._is_named(set()))
        self._report.say(f"{member.name} {what}, for {SICK_SECONDS} s")
        with sickness:
            if needs_append and not await wait_for_append(member):
                raise NotInjectedError(f"{member.name} wrote nothing to its WAL")

            began = time.monotonic()
            self._cluster.failed_pushes.clear()
            await self._expect(f"the name of a member that {what}", lambda: self._is_named({member.name}))
            await asyncio.sleep(began + SICK_SECONDS - time.monotonic())

        for receiver, sent_at in self._cluster.failed_pushes:
            if receiver is member and is_cut_off:
                continue
            self._report.measure(f"time of failing pushes beside a member that {what}", sent_at - began)
            if sent_at > began + DETOUR_SECONDS:
                self._report.fail(f"a push to {receiver.name} has failed {sent_at - began:.0f} s into the sickness")
        self._report.say(f"{member.name} is cured")
        await self._expect("a check without a finding", lambda: self._is_named(set()))
        await self._expect_all_lines()

    async def _is_named(self, sick: set[str]) -> bool:
        for member in self._cluster.members:
            check = await self._cluster.run("cluster", "--check", "--addr", member.url)
            self._report.note(f"the check at {member.name} has ended with {check.returncode}: {check.stderr.strip()}")
            if set(re.findall(r"(?:ingester|querier)-\d+", check.stderr)) != sick or check.returncode != len(sick):
                return False
        return True


Sickness = Callable[[Sicknesses, Member], Awaitable[None]]


def alone(sickness: Sickness) -> Sickness:
    """Keeps the faults of queriers away from a sickness."""

    async def run(sicknesses: Sicknesses, member: Member) -> None:
        async with sicknesses.turn_of(QUERIER):
            await sickness(sicknesses, member)

    return run


SICKNESSES: dict[str, Sickness] = {
    "stalled-disk": alone(Sicknesses.stalled_disk),
    "no-calls-in": alone(Sicknesses.no_calls_in),
    "no-calls-out": alone(Sicknesses.no_calls_out),
    "no-store": alone(Sicknesses.no_store),
    "thin-link": alone(Sicknesses.thin_link),
    "wrong-clock": alone(Sicknesses.wrong_clock),
}
