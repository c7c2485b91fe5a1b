"""Measures the cost of sessions and agents, on fresh servers on loopback.

  bench fleet BINARY idle [AGENTS]   memory and processor time of a server per idle agent
  bench fleet BINARY link LOG        bytes on the link of a real agent, and the delay of the first line

`idle` plays the agents, each with three sources, and returns them after a restart within the
`reconnect_seconds` of their last `welcome`. It needs a limit of open files above AGENTS. `link` writes
the lines of the file LOG at 20 a second, and adds 52 bytes of TCP and IP to each write and its
acknowledgement. It shortens the four minutes between two reports to two seconds.
"""

import argparse
import asyncio
import collections
import itertools
import json
import math
import random
import resource
import statistics
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from .common.processes import find_program, run_process
from .common.products import run_tailwater
from .common.servers import LOOPBACK, Server, pick_port
from .common.websocket import WebSocket

REPORTS_PER_HOUR = 15
LINES_PER_SECOND = 20
PACKET_OVERHEAD_BYTES = 2 * 52
PACKET_PAYLOAD_BYTES = 1448


class Fleet:
    def __init__(self, port: int) -> None:
        self.port = port
        self.sockets: dict[int, WebSocket] = {}
        self.connections: collections.Counter[int] = collections.Counter()

    async def play_agent(self, number: int, delay: float) -> None:
        hello = {"type": "hello", "protocol": 1, "agent_id": f"{number:036}", "name": f"edge-{number}"}
        window = 1
        while True:
            await asyncio.sleep(delay)
            with suppress(OSError, asyncio.IncompleteReadError):
                link = await WebSocket.open(self.port, "/api/v1/agents/connect")
                self.connections[int(time.monotonic())] += 1
                link.send({**hello, "labels": {"host": hello["name"]}, "sources": ["nginx", "app", "kernel"]})
                while True:
                    window = (await link.receive())["reconnect_seconds"]
                    self.sockets[number] = link
            self.sockets.pop(number, None)
            delay = random.uniform(0, window)
            window = min(2 * window, 300)

    async def wait_for(self, count: int) -> None:
        while len(self.sockets) != count:
            await asyncio.sleep(0.1)


async def measure_idle(binary: Path, folder: Path, count: int) -> None:
    port = pick_port()
    fleet = Fleet(port)
    with run_tailwater(binary, folder, port, "") as server:
        await asyncio.sleep(1)
        empty = server.resident_bytes()
        agents = [asyncio.create_task(fleet.play_agent(number, number / 1000)) for number in range(count)]
        await fleet.wait_for(count)
        await asyncio.sleep(3)

        # A tenth of the agents reports, at the rate of the whole fleet.
        began = time.monotonic()
        cpu = server.cpu_seconds()
        for link in list(fleet.sockets.values())[: count // 10]:
            link.send({"type": "counts", "seq": 1, "n": {str(source): [91011, 0, 0, 812, 3] for source in range(3)}})
            await asyncio.sleep(3600 / REPORTS_PER_HOUR / count)
        share = (server.cpu_seconds() - cpu) / (time.monotonic() - began)
        print(f"memory per idle agent: {(server.resident_bytes() - empty) / count / 1000:.1f} KB")
        print(f"processor time: {share:.2%} of a core, {share / count * 3.6e6:.1f} ms per agent and hour")

        began = time.monotonic()
        listed = json.loads(server.request("/api/v1/agents"))["total"]
        print(f"list of {listed} agents: {time.monotonic() - began:.2f} s")

    began = time.monotonic()
    fleet.connections.clear()
    with run_tailwater(binary, folder, port, ""):
        await asyncio.sleep(2)
        await fleet.wait_for(count)
        peak = max(fleet.connections.values())
        print(f"after a kill: all back in {time.monotonic() - began:.0f} s, at most {peak} in a second")
    for agent in agents:
        agent.cancel()


@dataclass
class Proxy:
    """Counts the bytes between an agent and its server, in both directions."""

    server: Server
    link_bytes: int = 0

    async def forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        server_reader, server_writer = await asyncio.open_connection(LOOPBACK, self.server.port)
        with suppress(asyncio.CancelledError):
            await asyncio.gather(self.pump(reader, server_writer), self.pump(server_reader, writer))

    async def pump(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError, asyncio.CancelledError):
            while data := await reader.read(1 << 16):
                self.link_bytes += len(data) + PACKET_OVERHEAD_BYTES * math.ceil(len(data) / PACKET_PAYLOAD_BYTES)
                writer.write(data)


async def write_lines(log: Path, lines: Iterator[bytes], seconds: int) -> int:
    """Appends lines at a steady rate, and returns their bytes."""
    written = 0
    began = time.monotonic()
    with log.open("ab", buffering=0) as file:
        for number in range(1, LINES_PER_SECOND * seconds + 1):
            written += file.write(next(lines))
            await asyncio.sleep(began + number / LINES_PER_SECOND - time.monotonic())
    return written


@contextmanager
def open_session(server: Server, **fields: object) -> Iterator[str]:
    """Yields the ID of a streaming session of the agent."""
    response = server.request("/api/v1/stream/start", body=json.dumps({"agent_id": "edge", **fields}).encode())
    session_id = json.loads(response)["session"]["id"]
    yield session_id
    server.request("/api/v1/stream/stop", body=json.dumps({"session_id": session_id}).encode())


async def measure_traffic(proxy: Proxy, log: Path, lines: Iterator[bytes]) -> None:
    await write_lines(log, lines, seconds=1)
    print(f"connecting: {proxy.link_bytes} bytes")
    await write_lines(log, lines, seconds=4)

    # The agent sends five reports in this time.
    proxy.link_bytes = 0
    await write_lines(log, lines, seconds=10)
    print(f"counts only: {proxy.link_bytes / 5 * REPORTS_PER_HOUR / 1000:.1f} KB per hour")

    for name, filters in [("errors", {"level": "error"}), ("all lines", {})]:
        with open_session(proxy.server, filters=filters):
            proxy.link_bytes = 0
            written = await write_lines(log, lines, seconds=20)
            sent = proxy.link_bytes
            print(f"session, {name}: {sent * 180 / 1e6:.1f} MB per hour, of {written * 180 / 1e6:.1f} MB written")


async def measure_first_line(server: Server, log: Path) -> None:
    delays = []
    for number in range(11):
        with log.open("a") as file:
            file.write(f"needle {number}.\n")
        await asyncio.sleep(0.5)

        began = time.monotonic()
        with open_session(server, history_seconds=60, filters={"pattern": f"needle {number}."}) as session_id:
            viewer = await WebSocket.open(server.port, f"/api/v1/stream/ws/{session_id}")
            await viewer.receive()
            delays.append(1000 * (time.monotonic() - began))
    print(f"start to first line of history: median {statistics.median(delays):.0f} ms, most {max(delays):.0f} ms")


async def measure_link(binary: Path, folder: Path, sample: Path) -> None:
    lines = itertools.cycle(sample.read_bytes().splitlines(keepends=True))
    log = folder / "app.log"
    log.touch()

    with run_tailwater(binary, folder, pick_port(), "agents: {report_interval: 2s}\n") as server:
        proxy = Proxy(server)
        listener = await asyncio.start_server(proxy.forward, LOOPBACK, 0)
        url = f"http://{LOOPBACK}:{listener.sockets[0].getsockname()[1]}"
        flags = ["--on-demand", str(log), f"--state={folder}/state", "--name=edge", f"--addr={url}"]
        with run_process([binary, "agent", *flags], folder):
            await measure_traffic(proxy, log, lines)
            await measure_first_line(server, log)


def main(parser: argparse.ArgumentParser, arguments: list[str]) -> int:
    parser.add_argument("binary", type=find_program)
    scenarios = parser.add_subparsers(dest="scenario", required=True)
    scenarios.add_parser("idle").add_argument("agents", type=int, nargs="?", default=10_000)
    scenarios.add_parser("link").add_argument("log", type=Path)
    options = parser.parse_args(arguments)

    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    with tempfile.TemporaryDirectory() as folder:
        if options.scenario == "idle":
            asyncio.run(measure_idle(options.binary, Path(folder), options.agents))
        else:
            asyncio.run(measure_link(options.binary, Path(folder), options.log))
    return 0
