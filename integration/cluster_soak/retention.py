"""Lets the lines of one tenant expire while tails are away.

Lines expire in whole days. So the tenant's lines are weeks old and jump a day ahead at each step,
after which its retention period is cut to that day.

Invariant: the ledger knows of an expiry before any member does.
"""

import asyncio
import json
import time
from collections.abc import Sequence
from pathlib import Path

from benchmarks.common.pushes import NANOS

from .ledger import Ledger
from .members import Cluster, StuckError
from .queries import Asker
from .report import wait_until

TENANT = "expiring"
HOUR = 3600 * NANOS
DAY = 24 * HOUR
STEPS = 20
MIN_STEP_SECONDS = 120


class Retention:
    def __init__(self, cluster: Cluster, corpus: Sequence[str], run_seconds: float) -> None:
        # The lines begin an hour after a midnight, and stay older than the shortest period, a day.
        self.ledger = Ledger(TENANT, corpus, (STEPS + 2) * DAY + time.time_ns() % DAY - HOUR)
        self.step_seconds = max(MIN_STEP_SECONDS, run_seconds / STEPS)
        self._cluster = cluster
        self._report = cluster.report
        self._write_period(0)

    @staticmethod
    def settings(folder: Path) -> dict[str, object]:
        return {"compactor.retention_enabled": True, "runtime_config.file": str(folder / "overrides.yaml")}

    async def run(self, stop: asyncio.Event) -> None:
        for _ in range(STEPS):
            if await wait_until(stop.is_set, self.step_seconds):
                return
            await self._expire_day()

    async def finish(self, asker: Asker) -> None:
        deadline = time.monotonic() + self._cluster.patience
        while self.ledger.expired_before and await asker.has_lines_before(self.ledger, self.ledger.expired_before):
            if time.monotonic() > deadline:
                self._report.fail(f"queries of {TENANT} still have expired lines")
                return
            await asyncio.sleep(5)

    async def _expire_day(self) -> None:
        self.ledger.age -= DAY
        # A push of the earlier day would be rejected once that has expired.
        pending = [push for push in self.ledger.pushes if not push.acknowledged_at]
        if not await wait_until(lambda: all(push.acknowledged_at for push in pending), self._cluster.patience):
            raise StuckError(f"a push of {TENANT} is not acknowledged")

        self.ledger.expired_before = self.ledger.now() // DAY * DAY
        self.ledger.expired_at = time.time_ns()
        self._write_period((time.time_ns() - self.ledger.expired_before - HOUR // 2) // NANOS)
        self._report.counts["days that have expired"] += 1
        self._report.say(f"the lines of {TENANT} before {self.ledger.expired_before} expire")

    def _write_period(self, seconds: int) -> None:
        limits = {"reject_old_samples": False, "retention_period": f"{seconds}s"}
        draft = self._cluster.folder / "overrides.new"
        draft.write_text(json.dumps({"overrides": {TENANT: limits}}))
        draft.replace(draft.with_suffix(".yaml"))
