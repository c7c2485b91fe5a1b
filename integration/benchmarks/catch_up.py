"""Measures the CPU time with which a resumed tail catches up: from the WAL, and from blocks.

A SERVER is tailwater=BINARY. A suffix tells builds apart, as in tailwater-old=BINARY. Each run has a
new process, which gets lines of 160 bytes in 50 streams and flushes them. The exit code is 1 if a
tail has missed a line, or if blocks take more than three times the CPU time of the WAL.
"""

import argparse
import asyncio
import json
import random
import statistics
import tempfile
import time
import urllib.parse
from contextlib import closing
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

from .common.products import Contender, parse_contender, run_contender
from .common.pushes import PUSH_PATH, Stream
from .common.servers import RequestError, Server
from .common.websocket import WebSocket

STREAMS = 50
LINES_PER_PUSH = 100
MAX_RATIO = 3
TIMEOUT_SECONDS = 600


class Tier(Enum):
    """The settings under which the flushed lines are read from there."""

    WAL = "ingester: {log_memory_mb: 1, wal: {keep_mb: 4096}}\n"
    BLOCKS = "ingester: {log_memory_mb: 1, wal: {segment_mb: 1, keep_mb: 1}}\n"


@dataclass(frozen=True)
class Run:
    cpu_seconds: float
    added_mib: float


def tail_target(resume: str) -> str:
    parameters = {"query": '{env="prod"}', "limit": "1", "resume": resume, "ledger": "true"}
    return f"/loki/api/v1/tail?{urllib.parse.urlencode(parameters)}"


async def take_token(port: int) -> str:
    tail = await WebSocket.open(port, tail_target("true"))
    with closing(tail.writer):
        while True:
            if token := (await tail.receive()).get("resume"):
                return str(token)


def push_lines(server: Server, count: int) -> None:
    generator = random.Random(1)
    for first in range(0, count, LINES_PER_PUSH):
        streams: dict[int, Stream] = {}
        for nanos, number in enumerate(range(first, min(first + LINES_PER_PUSH, count)), time.time_ns()):
            app = generator.randrange(STREAMS)
            line = (
                f'level=info msg="order is paid" number={number} trace_id={generator.getrandbits(128):032x} '
                f"route=/api/v1/checkout customer=k-{generator.randrange(10**6):06} status=200 "
                f"duration={generator.randrange(1000)}ms"
            )
            stream = streams.setdefault(app, Stream(stream={"env": "prod", "app": f"app-{app}"}, values=[]))
            stream["values"].append((str(nanos), line))
        server.request(PUSH_PATH, body=json.dumps({"streams": list(streams.values())}).encode())


async def catch_up(server: Server, token: str, count: int) -> int:
    """Returns the highest resident memory of the server meanwhile, in bytes."""
    tail = await WebSocket.open(server.port, tail_target(token))
    peak = 0
    frames = 0
    with closing(tail.writer):
        while count > 0:
            frame = await tail.receive()
            if frame.get("dropped_entries"):
                raise RequestError(f"{server.name} has dropped lines: {frame['dropped_entries']}")
            count -= sum(len(stream["values"]) for stream in frame.get("streams") or [])

            frames += 1
            if frames % 50 == 0:
                peak = max(peak, server.resident_bytes())
                # The server closes a connection that stays silent after its pings.
                tail.pong()
    return peak


def measure(contender: Contender, tier: Tier, count: int) -> Run:
    with tempfile.TemporaryDirectory() as folder, run_contender(contender, Path(folder), sections=tier.value) as server:
        token = asyncio.run(take_token(server.port))
        push_lines(server, count)
        server.request(contender.product.flush_path, body=b"")
        server.settle(TIMEOUT_SECONDS)

        resident = server.resident_bytes()
        began = server.cpu_seconds()
        peak = asyncio.run(asyncio.wait_for(catch_up(server, token, count), TIMEOUT_SECONDS))
        return Run(server.cpu_seconds() - began, max(0, peak - resident) / 2**20)


def main(parser: argparse.ArgumentParser, arguments: list[str]) -> int:
    parser.add_argument("servers", type=parse_contender, nargs="+", metavar="SERVER")
    parser.add_argument("--lines", type=int, nargs="+", default=[100_000, 1_000_000], help="sizes (100000 1000000)")
    parser.add_argument("--runs", type=int, default=3, help="runs of each size, whose median is printed (3)")
    options = parser.parse_args(arguments)

    is_too_slow = False
    print("| lines | server | WAL, CPU s | blocks, CPU s | ratio | memory added by blocks, MiB |")
    print("|---|---|---|---|---|---|")
    for count in options.lines:
        for contender in options.servers:
            runs: dict[Tier, list[Run]] = {tier: [] for tier in Tier}
            for tier in list(Tier) * options.runs:
                runs[tier].append(measure(contender, tier, count))

            wal = statistics.median(run.cpu_seconds for run in runs[Tier.WAL])
            blocks = statistics.median(run.cpu_seconds for run in runs[Tier.BLOCKS])
            added = max(run.added_mib for run in runs[Tier.BLOCKS])
            figures = f"{wal:.2f} | {blocks:.2f} | {blocks / wal:.1f} | {added:.0f}"
            print(f"| {count:,} | {contender.name} | {figures} |", flush=True)
            is_too_slow |= blocks > MAX_RATIO * wal
    return int(is_too_slow)
