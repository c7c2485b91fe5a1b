"""The processes of the cluster, and a load balancer in front of them."""

import asyncio
import http.client
import itertools
import json
import math
import os
import random
import re
import signal
import socket
import subprocess
import time
import urllib.parse
from collections.abc import Iterator, Mapping
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from benchmarks.common.processes import read_status
from benchmarks.common.s3 import BUCKET_NAME
from benchmarks.common.servers import LOOPBACK

from .report import Report

INGESTER = "ingester"
QUERIER = "querier"
REAL_STORE = "real"

# The load balancer sends requests to a failed member for this long.
DETECTION_SECONDS = 2

# A loss of unknown extent covers the timestamps until this long after its discovery.
CREATION_GRACE_SECONDS = 180

# A restarted member needs its ports again. Outgoing connections take those from 32768 on.
PORTS = range(20_000, 32_000)


class StuckError(Exception):
    """The cluster has not reached a state in time, so no further fault is safe."""


@dataclass(frozen=True)
class Response:
    status: int | None
    """None if there was no answer."""
    text: str
    was_sent: bool = True

    def __str__(self) -> str:
        return f"{self.status or 'no answer'} {self.text[:300].strip()}"


async def request(
    port: int,
    path: str,
    parameters: Mapping[str, object] | None = None,
    *,
    tenant: str | None = None,
    body: object = None,
    timeout: float = 10,
) -> Response:
    """Makes one attempt. It posts a body of bytes as it is, and any other as JSON."""
    target = f"{path}?{urllib.parse.urlencode(parameters or {})}"
    headers = {"Content-Type": "application/json"} | ({"X-Scope-OrgID": tenant} if tenant else {})

    def send() -> Response:
        with closing(http.client.HTTPConnection(LOOPBACK, port, timeout=timeout)) as connection:
            try:
                connection.connect()
            except OSError as error:
                return Response(None, repr(error), was_sent=False)

            try:
                if body is None:
                    connection.request("GET", target, headers=headers)
                else:
                    content = body if isinstance(body, bytes) else json.dumps(body).encode()
                    connection.request("POST", target, content, headers)
                response = connection.getresponse()
                return Response(response.status, response.read().decode())
            except (OSError, http.client.HTTPException) as error:
                return Response(None, repr(error))

    return await asyncio.to_thread(send)


def free_ports() -> Iterator[int]:
    """Yields ports that are free for TCP and UDP. Runs side by side start at different ones."""
    for port in itertools.islice(itertools.cycle(PORTS), random.randrange(len(PORTS)), None):
        with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
            try:
                tcp.bind((LOOPBACK, port))
                udp.bind((LOOPBACK, port))
            except OSError:
                continue
        yield port


class Member:
    process: subprocess.Popen[bytes]

    def __init__(self, name: str, role: str, data: Path, ports: Iterator[int]) -> None:
        self.name = name
        self.role = role
        self.data = data
        self.log = data.with_suffix(".log")
        self.port = next(ports)
        self.url = f"http://{LOOPBACK}:{self.port}"
        self.group = self.port if os.geteuid() == 0 else os.getegid()
        """Under root, the group of the process tells its packets from those of others."""
        self.variables: dict[str, str] = {}
        self.grpc = f"{LOOPBACK}:{next(ports)}"
        self.gossip = f"{LOOPBACK}:{next(ports)}"
        self.started_at = math.inf
        self.is_spared = False
        """True if no further fault may end its process."""
        self.up_until = -math.inf
        """Monotonic time at which the last fault began, or infinity since the member is ready."""

    @property
    def is_up(self) -> bool:
        return self.up_until == math.inf

    @property
    def is_running(self) -> bool:
        return self.started_at != math.inf and self.process.poll() is None

    def spawn(self, command: list[str], environment: dict[str, str]) -> None:
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                command, stdout=log, stderr=log, env=environment | self.variables, cwd=self.log.parent, group=self.group
            )
        self.started_at = time.monotonic()

    def interrupt(self, number: int) -> None:
        self.up_until = min(self.up_until, time.monotonic())
        self.process.send_signal(number)

    def resume(self) -> None:
        self.process.send_signal(signal.SIGCONT)
        self.up_until = math.inf

    def resources(self) -> str:
        """Returns a row of a table: seconds since the start, memory, threads and open files."""
        status = read_status(self.process.pid)
        open_files = len(os.listdir(f"/proc/{self.process.pid}/fd"))
        age = round(time.monotonic() - self.started_at)
        cells = [self.name, age, status["VmRSS"] // 1024, status["Threads"], open_files]
        return f"| {' | '.join(map(str, cells))} |"


class Cluster:
    def __init__(self, binary: Path, folder: Path, variables: dict[str, str], report: Report, patience: float) -> None:
        self.members: list[Member] = []
        self.ports = free_ports()
        self.config = folder / "config.yaml"
        self.report = report
        self.patience = patience
        """Seconds after which something that must happen counts as missing."""
        self.variables = variables
        self.store = REAL_STORE
        """The prefix in the bucket with which members start."""
        self.swapped_at: int | None = None
        """Unix nanoseconds at which the store was last swapped, until its loss is accepted."""
        self.accepted_at = 0
        """Unix nanoseconds at which such a loss was last accepted."""
        self.full_stops = 0
        self.failed_pushes: list[tuple[Member, float]] = []
        """The receiver of each, and the monotonic time at which it was sent."""
        self.is_store_in_doubt = False
        """True from an accident of the whole store until its remedy has worked."""
        self.turns = {INGESTER: asyncio.Lock(), QUERIER: asyncio.Lock()}
        """Held by the fault that may stop members of the role."""
        self.binary = binary
        self.folder = folder
        self._numbers = {INGESTER: itertools.count(), QUERIER: itertools.count()}

    def of_role(self, role: str) -> list[Member]:
        return [member for member in self.members if member.role == role]

    def pick(self, choices: random.Random, role: str | None = None, avoid: Member | None = None) -> Member:
        """Picks a member as a load balancer does, which notices faults late."""
        members = self.of_role(role) if role else self.members
        listed = [member for member in members if time.monotonic() < member.up_until + DETECTION_SECONDS]
        return choices.choice([member for member in listed if member is not avoid] or members)

    def define(self, role: str, name: str | None = None, folder: str | None = None) -> Member:
        name = name or f"{role}-{next(self._numbers[role])}"
        member = Member(name, role, self.folder / (folder or name), self.ports)
        self.members.append(member)
        return member

    async def add(self, role: str, name: str | None = None) -> Member:
        member = self.define(role, name)
        await self.start(member)
        return member

    def launch(self, member: Member, store: str) -> None:
        command = [str(self.binary), "serve", "--config", str(self.config), "--target", member.role]
        command += ["--data-dir", str(member.data), "--http-listen", f"{LOOPBACK}:{member.port}"]
        command += ["--grpc-listen", member.grpc, "--gossip-listen", member.gossip]
        for other in self.members:
            command += ["--join", other.gossip]
        member.spawn(command, self._environment(store) | {"TAILWATER_MEMBERLIST_NODE_NAME": member.name})

    def _environment(self, store: str) -> dict[str, str]:
        # The user's variables must not change settings, or lead requests away from loopback.
        environment = self.variables | {"TAILWATER_STORAGE_URL": f"s3://{BUCKET_NAME}/{store}"}
        # What is flushed to a wrong store survives only in the WALs, so these must be long there.
        if store != REAL_STORE:
            environment["TAILWATER_INGESTER_WAL_KEEP_MB"] = "512"
        return environment

    async def start(self, member: Member) -> None:
        self.launch(member, self.store)
        while (response := await request(member.port, "/ready")).status != 200:
            if member.process.poll() is not None or time.monotonic() > member.started_at + self.patience:
                raise StuckError(f"{member.name} is not ready: {response}\n{member.log.read_text()[-1000:]}")
            await asyncio.sleep(0.2)
        member.up_until = math.inf

    async def operate(self, *arguments: str) -> None:
        """Runs a command of an operator, which must succeed."""
        name = f"tailwater {' '.join(arguments)}"
        self.report.say(name)
        result = await self.run(*arguments)
        tell = self.report.fail if result.returncode else self.report.note
        tell(f"{name} has ended with {result.returncode}: {result.stdout}{result.stderr}".strip())

    async def run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        try:
            return await asyncio.to_thread(
                subprocess.run,
                [str(self.binary), *arguments],
                capture_output=True,
                text=True,
                env=self._environment(self.store),
                cwd=self.folder,
                timeout=self.patience,
            )
        except subprocess.TimeoutExpired:
            raise StuckError(f"tailwater {' '.join(arguments)} does not end") from None

    async def flush(self, member: Member) -> None:
        response = await request(member.port, "/flush", body={}, timeout=self.patience)
        if response.status != 204:
            self.report.fail(f"{member.name} does not flush: {response}")

    async def metrics(self, member: Member) -> dict[str, float]:
        page = (await request(member.port, "/metrics")).text
        return {name: float(value) for name, value in re.findall(r"^(tailwater_\S+) (\S+)$", page, re.MULTILINE)}

    async def wait_until_healed(self) -> None:
        """Waits until the manual allows to stop an ingester."""
        began = time.monotonic()
        while (problem := await self._problem()) is not None:
            if time.monotonic() > began + self.patience:
                raise StuckError(f"the cluster has not healed in {self.patience:.0f} s: {problem}")
            await asyncio.sleep(1)
        self.report.measure("wait for the cluster to heal", time.monotonic() - began)

    async def _problem(self) -> str | None:
        ingesters = self.of_role(INGESTER)
        views = []
        for member in ingesters:
            response = await request(member.port, "/ring", {"format": "json"})
            if response.status != 200:
                return f"{member.name} answers {response}"

            ring: dict[str, Any] = json.loads(response.text)
            living = [other for other in ring["members"] if other["alive"] and other["role"] == INGESTER]
            states = sorted((other["name"], other["state"]) for other in living)
            if states != sorted((other.name, "active") for other in ingesters):
                return f"{member.name} lists {states}"
            if ring["away_logs"]:
                return f"{member.name} misses the owners of {ring['away_logs']}"
            views.append({(other["name"], other["generation"]) for other in living})

        if any(view != views[0] for view in views):
            return "some members have not heard of a restart"

        for member in ingesters:
            metrics = await self.metrics(member)
            for name in ("tailwater_replication_copies_missing", "tailwater_replication_copies_catching_up"):
                if metrics.get(name) != 0:
                    return f"{member.name} has {name} {metrics.get(name)}"
        return None

    async def watch(self) -> None:
        while True:
            for member in self.members:
                if member.is_up and member.process.poll() is not None:
                    raise StuckError(f"{member.name} has ended by itself with {member.process.returncode}")
            await asyncio.sleep(1)

    def report_panics(self) -> None:
        for log in sorted(self.folder.glob("*.log")):
            if panic := re.search(r".*panicked.*", log.read_text(errors="replace")):
                self.report.fail(f"{log.name}: {panic[0]}")

    def resources(self, title: str) -> str:
        rows = [member.resources() for member in self.members if member.is_up]
        return "\n".join([f"| {title} | age, s | resident, MiB | threads | open files |", "|---" * 5 + "|", *rows])

    def close(self) -> None:
        for member in self.members:
            if member.is_running:
                member.process.kill()
                member.process.wait()
