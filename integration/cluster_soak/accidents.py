"""Accidents of operators, each with its remedy. They take turns with the faults of the ingesters.

Invariants:
* Some copy of every line survives, so after each remedy all lines are owed again, without a warning.
* While the cluster has a wrong store, no member is removed and the logs are long. They thus still
  have all that was flushed there when the real store is back.
* Losses are accepted only after a wrong store, where nobody can tell whether there are any.
"""

import asyncio
import itertools
import json
import random
import shutil
import signal
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from pathlib import Path

from .bucket import Bucket
from .checker import ALERT_WINDOW, TURN
from .faults import REST_SECONDS, Faults
from .ledger import Ledger
from .members import INGESTER, QUERIER, REAL_STORE, Cluster, Member, StuckError, request
from .queries import Asker
from .rules import wait_for_complete_turn

# Members need up to 10 seconds to notice an accident. The rest is for a busy machine.
NOTICE_SECONDS = 30
CACHE_SECONDS = 15
STOPS = (signal.SIGTERM, signal.SIGKILL)


class Accidents(Faults):
    def __init__(self, cluster: Cluster, choices: random.Random, live: list[Ledger], imported: Ledger) -> None:
        super().__init__(cluster, INGESTER, choices)
        self._ledgers = [*live, imported]
        self._live = live
        """Only their manifests are sure to change between two flushes."""
        self._bucket = Bucket(cluster.variables)
        # The number of questions depends on timing, and must not change the faults of a seed.
        self._asker = Asker(cluster, random.Random(choices.random()))
        self._numbers = itertools.count()

    async def old_folder(self, member: Member) -> None:
        copy = await self._copy_folder(member)
        if not member.is_up:
            await self._cluster.start(member)
        await self._rest()
        if self._choices.random() < 0.5:
            await self._cluster.flush(member)

        await self._stop(member, "gets the old copy of its folder")
        shutil.rmtree(member.data)
        copy.rename(member.data)
        await self._cluster.start(member)
        await self._live_with_it()
        await self._expect_all_lines()

    async def clone(self, member: Member) -> None:
        copy = await self._copy_folder(member)
        clone = self._cluster.define(INGESTER)
        copy.rename(clone.data)
        self._report.say(f"{clone.name} starts on that copy")
        await asyncio.gather(*(self._cluster.start(twin) for twin in (member, clone) if not twin.is_up))
        await self._live_with_it()

        await self._cluster.wait_until_healed()
        await self._remove(self._choices.choice([member, clone]))
        await self._expect_all_lines()

    async def same_name(self, member: Member) -> None:
        namesake = self._cluster.define(INGESTER, member.name, f"{member.name}-namesake-{next(self._numbers)}")
        self._report.say(f"a second {member.name} starts in {namesake.data.name}")
        await self._cluster.start(namesake)
        await self._expect_outsider(member, "same_name")
        await self._live_with_it(member)

        await self._stop(namesake, "leaves the name to the first")
        self._discard(namesake)
        await self._expect_all_lines()

    async def other_store(self, member: Member) -> None:
        await self._stop(member, "gets another store")
        self._cluster.launch(member, f"other-{next(self._numbers)}")
        await self._expect_outsider(member, "other_store")
        # Senders that ignore `/ready` must lose nothing either.
        member.resume()
        await self._live_with_it(member)

        await self._stop(member, "gets the real store again")
        await self._cluster.start(member)
        await self._expect_all_lines()

    async def empty_store(self, member: Member) -> None:
        await self._wait_for_rules()
        await self._flush_all()
        await self._visit_store(f"empty-{next(self._numbers)}", member)

    async def old_store(self, member: Member) -> None:
        store = f"old-{next(self._numbers)}"
        await self._wait_for_rules()
        await self._flush_all()
        self._report.say(f"the store is copied to {store}")
        for key in await self._bucket.keys(f"{REAL_STORE}/"):
            # Older states of rules would rightly fire resolved alerts again.
            if not key.startswith(f"{REAL_STORE}/.rules/"):
                await self._bucket.write(store + key.removeprefix(REAL_STORE), await self._bucket.read(key))

        await self._rest()
        await self._flush_all()
        await self._visit_store(store, member)

    async def lost_manifest(self, member: Member) -> None:
        await self._replace_manifests(self._choices.choice(self._live), {}, member)

    async def old_manifest(self, member: Member) -> None:
        ledger = self._choices.choice(self._live)
        await self._flush_all()
        copies = {key: await self._bucket.read(key) for key in await self._manifests(ledger)}
        await self._rest()
        await self._replace_manifests(ledger, copies, member)

    async def _wait_for_rules(self) -> None:
        """An accident of the store puts rules on hold for minutes. Several in a row would rightly
        make them alert that they fail."""
        began = time.monotonic()
        async with self.turn_of(QUERIER):
            for ledger in self._live:
                await wait_for_complete_turn(self._cluster, ledger.tenant)
        self._report.measure("wait for rules before an accident of the store", time.monotonic() - began)

    async def _copy_folder(self, member: Member) -> Path:
        """Takes a snapshot of a member that goes on, or copies the folder of one that stays stopped."""
        is_snapshot = self._choices.random() < 0.5
        if is_snapshot:
            self._report.say(f"{member.name} is paused for a snapshot of its folder")
            member.interrupt(signal.SIGSTOP)
            # Its threads stop only after their system calls.
            await asyncio.sleep(0.5)
        else:
            await self._stop(member, "has its folder copied")

        copy = member.data.with_suffix(".copy")
        await asyncio.to_thread(shutil.copytree, member.data, copy)
        if is_snapshot:
            member.resume()
        return copy

    async def _visit_store(self, store: str, member: Member) -> None:
        async with self._accident_of_the_store():
            await self._restart_all(store)
            await self._live_with_it()
            await self._flush_all()
            await self._live_with_it()

            await self._restart_all(REAL_STORE)
            await self._live_with_it()
            await self._cluster.operate("storage", "accept-loss", "--addr", member.url)
        self._cluster.swapped_at = None
        self._cluster.accepted_at = time.time_ns()

    async def _manifests(self, ledger: Ledger) -> list[str]:
        keys = await self._bucket.keys(f"{REAL_STORE}/{ledger.tenant}/")
        return [key for key in keys if key.endswith("/manifest.json")]

    async def _replace_manifests(self, ledger: Ledger, copies: Mapping[str, bytes | None], member: Member) -> None:
        """Deletes the tenant's manifests that have no copy."""
        await self._wait_for_rules()
        await self._flush_all()
        async with self._accident_of_the_store():
            # Rules make up for their last turns, whose windows reach further back.
            first_read = time.time_ns() - ALERT_WINDOW - 3 * TURN
            await self._stop_all()
            ledger.hidden_before = ledger.now()
            for key in await self._manifests(ledger):
                self._report.say(f"{key} is {'replaced by an old copy' if key in copies else 'deleted'}")
                await self._bucket.write(key, copies.get(key))

            # Queries warn only from the compactor's first round, so the queriers start after that.
            await self._start_all(INGESTER)
            await self._expect("a warning about a manifest", lambda: self._asker.is_warned(ledger, member, "manifest"))
            ledger.unaudited.append(range(first_read, time.time_ns()))
            await self._start_all(QUERIER)
            await self._live_with_it()
            await self._cluster.operate("storage", "repair", "--config", str(self._cluster.config))
        # Some queriers still have the old manifest in their caches.
        await asyncio.sleep(CACHE_SECONDS)
        ledger.hidden_before = 0

    @asynccontextmanager
    async def _accident_of_the_store(self) -> AsyncIterator[None]:
        async with self.turn_of(QUERIER):
            self._cluster.is_store_in_doubt = True
            try:
                yield
                await self._expect_all_lines()
            finally:
                self._cluster.is_store_in_doubt = False

    async def _stop(self, member: Member, what: str) -> None:
        number = self._choices.choice(STOPS)
        await self._interrupt(member, number, f"ends by {number.name} and {what}")
        await self._wait_for_exit(member)

    async def _stop_all(self) -> None:
        number = self._choices.choice(STOPS)
        self._report.say(f"all members end by {number.name}")
        self._cluster.full_stops += 1
        for member in self._cluster.members:
            member.interrupt(number)
        await asyncio.gather(*map(self._wait_for_exit, self._cluster.members))

    async def _start_all(self, role: str) -> None:
        await asyncio.gather(*map(self._cluster.start, self._cluster.of_role(role)))

    async def _restart_all(self, store: str) -> None:
        await self._stop_all()
        self._report.say(f"all members start on the store {store}")
        self._cluster.store = store
        self._cluster.swapped_at = time.time_ns()
        # Only the folders of ingesters remember the store, so a querier alone could not tell.
        await self._start_all(INGESTER)
        await self._start_all(QUERIER)

    async def _flush_all(self) -> None:
        await asyncio.gather(*map(self._cluster.flush, self._cluster.of_role(INGESTER)))

    async def _live_with_it(self, outsider: Member | None = None) -> None:
        """Lets the load go on. Its questions may miss the lines in danger, so all are counted too."""
        for seconds in (0, self._choices.uniform(*REST_SECONDS)):
            await asyncio.sleep(seconds)
            for ledger, member in itertools.product(self._ledgers, {None, outsider}):
                await self._asker.count_everything(ledger, member)

    async def _expect(self, what: str, condition: Callable[[], Awaitable[bool]]) -> None:
        """Goes on after a failure, so that the readers show what it costs."""
        began = time.monotonic()
        while not await condition():
            if time.monotonic() > began + NOTICE_SECONDS:
                self._report.fail(f"{what} is still missing after {NOTICE_SECONDS} s")
                return
            await asyncio.sleep(0.5)
        self._report.measure(f"wait for {what}", time.monotonic() - began)

    async def _expect_outsider(self, member: Member, field: str) -> None:
        witness = next(other for other in self._cluster.of_role(INGESTER) if other.name != member.name)

        async def is_outside() -> bool:
            ring = await request(witness.port, "/ring", {"format": "json"})
            nodes = json.loads(ring.text).get(field, []) if ring.status == 200 else []
            is_listed = any(node["name"] == member.name for node in nodes)
            return is_listed and (await request(member.port, "/ready")).status == 503

        await self._expect(f"an unready member in {field}", is_outside)

    async def _expect_all_lines(self) -> None:
        await self._cluster.wait_until_healed()
        began = time.monotonic()
        for ledger in self._ledgers:
            while not await self._asker.count_everything(ledger):
                if time.monotonic() > began + self._cluster.patience:
                    raise StuckError(f"queries of {ledger.tenant} still warn or fail after the remedy")
                await asyncio.sleep(1)
        self._report.measure("wait for complete answers after an accident", time.monotonic() - began)


ACCIDENTS: dict[str, Callable[[Accidents, Member], Awaitable[None]]] = {
    "old-folder": Accidents.old_folder,
    "clone": Accidents.clone,
    "same-name": Accidents.same_name,
    "other-store": Accidents.other_store,
    "empty-store": Accidents.empty_store,
    "old-store": Accidents.old_store,
    "lost-manifest": Accidents.lost_manifest,
    "old-manifest": Accidents.old_manifest,
}
