"""`tailwater import` from a server of its own into the cluster, one stretch of history after the other.

Invariants:
* An import that is killed or fails is repeated with its state. Once it exits with 0, its lines are owed.
* No later import covers the same times, because it would replace lines that the cluster has lost.
"""

import asyncio
import contextlib
import random
import signal
import subprocess
import time
from pathlib import Path

from benchmarks.common.pushes import NANOS
from benchmarks.common.servers import LOOPBACK, run_server

from .ledger import Ledger, Push
from .members import Cluster, StuckError, request
from .pushes import POD_SECONDS, streams_of
from .queries import Asker
from .report import wait_until

TENANT = "imported"
DAY_SECONDS = 86_400
PUSHES_PER_IMPORT = 10
LINES_PER_PUSH = 100
RETRIES = 3
REST_SECONDS = 2

# A slow link makes an import last for seconds, so that most faults meet one.
LINK_DELAY_SECONDS = 0.5
KILLED_SHARE = 0.3
KILL_SECONDS = (1, 6)


def age_of_history() -> int:
    """Returns an age of some days at which the lines pass a midnight two minutes from now."""
    return (2 * DAY_SECONDS + (int(time.time()) + 120) % DAY_SECONDS) * NANOS


async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, delay: float) -> None:
    with contextlib.closing(writer), contextlib.suppress(OSError):
        while data := await reader.read(1 << 20):
            await asyncio.sleep(delay)
            writer.write(data)
            await writer.drain()


class Importer:
    def __init__(self, cluster: Cluster, ledger: Ledger, choices: random.Random) -> None:
        self._cluster = cluster
        self._report = cluster.report
        self._ledger = ledger
        self._choices = choices
        self._folder = cluster.folder / "source"
        self._source_port = next(cluster.ports)
        # The state of an import belongs to one address, and members come and go.
        self._balancer_port = next(cluster.ports)

    def start_source(self, stack: contextlib.ExitStack) -> None:
        self._folder.mkdir()
        # The user's variables must not give it another store.
        command = ["env", "-i", str(self._cluster.binary), "serve", "--data-dir", "data"]
        command += ["--http-listen", f"{LOOPBACK}:{self._source_port}"]
        stack.enter_context(run_server("the source of imports", command, self._folder, self._source_port))

    async def run(self, stop: asyncio.Event) -> None:
        asker = Asker(self._cluster, self._choices)
        start = self._ledger.now() // NANOS - REST_SECONDS
        with contextlib.closing(await asyncio.start_server(self._balance, LOOPBACK, self._balancer_port)):
            while not stop.is_set():
                seconds = range(start, self._ledger.now() // NANOS)
                pushes = await self._fill_source(seconds)
                await self._import(seconds, pushes)
                await asker.read_range(self._ledger, seconds.start * NANOS, seconds.stop * NANOS)
                await asyncio.sleep(REST_SECONDS)
                start = seconds.stop

    async def _balance(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            answers, requests = await asyncio.open_connection(LOOPBACK, self._cluster.pick(self._choices).port)
            await asyncio.gather(forward(reader, requests, LINK_DELAY_SECONDS), forward(answers, writer, 0))

    async def _fill_source(self, seconds: range) -> list[Push]:
        pushes = []
        for timestamp in range(seconds.start * NANOS, seconds.stop * NANOS, len(seconds) * NANOS // PUSHES_PER_IMPORT):
            pushes.append(self._ledger.add(LINES_PER_PUSH, f"old-{timestamp // NANOS // POD_SECONDS}", timestamp))

        body = {"streams": [stream for push in pushes for stream in streams_of(self._ledger, push)]}
        patience = self._cluster.patience
        response = await request(self._source_port, "/loki/api/v1/push", tenant=TENANT, body=body, timeout=patience)
        if response.status != 204:
            raise StuckError(f"the source of imports refuses its lines: {response}")
        return pushes

    async def _import(self, seconds: range, pushes: list[Push]) -> None:
        name = f"the import of the lines {pushes[0].numbers[0]} to {pushes[-1].numbers[-1]}"
        began = time.monotonic()
        deadline = began + self._cluster.patience
        log = self._folder / "import.log"
        limit = self._choices.uniform(*KILL_SECONDS) if self._choices.random() < KILLED_SHARE else None
        while True:
            # Its pushes are not seen from here. It copies up to twice, each time with retries.
            for push in pushes:
                push.copies += 2 * (1 + RETRIES)
            code = await self._attempt(seconds, log, limit or self._cluster.patience)
            outcome = f"{name} has ended with {code}: {log.read_text(errors='replace').strip()}"
            self._report.note(outcome)
            if code == 0:
                break

            is_killed = limit is not None and code == -signal.SIGKILL
            # It cannot compare the counts while answers have to warn.
            if self._cluster.is_store_in_doubt:
                deadline = time.monotonic() + self._cluster.patience
            if time.monotonic() > deadline or not (is_killed or code == 1):
                self._report.fail(f"after {time.monotonic() - began:.0f} s, {outcome}")
                return
            self._report.counts[f"imports: repeated after {'a kill' if is_killed else 'a failure'}"] += 1
            limit = None
            await asyncio.sleep(REST_SECONDS)

        for push in pushes:
            push.acknowledged_at = time.time_ns()
            self._report.counts["imports: lines"] += len(push.numbers)
        self._report.counts["imports: complete"] += 1
        self._report.measure("time of an import, with its repetitions", time.monotonic() - began)

    async def _attempt(self, seconds: range, log: Path, limit: float) -> int:
        """Returns the exit code of an import that is killed after `limit` seconds."""
        command = [str(self._cluster.binary), "import", "--from", str(seconds.start), "--to", str(seconds.stop)]
        command += ["--source", f"http://{LOOPBACK}:{self._source_port}", "--source-org-id", TENANT]
        command += ["--addr", f"http://{LOOPBACK}:{self._balancer_port}", "--parallel", "2", "--retries", str(RETRIES)]
        with self._spawn(command, log) as process:
            try:
                await wait_until(lambda: process.poll() is not None, limit)
            finally:
                process.kill()
        return process.returncode

    def _spawn(self, command: list[str], log: Path) -> subprocess.Popen[bytes]:
        variables = {"XDG_STATE_HOME": str(self._folder / "state")}
        with log.open("wb") as output:
            return subprocess.Popen(command, stdout=output, stderr=output, env=variables, cwd=self._folder)
