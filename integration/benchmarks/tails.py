"""Measures the time from a push until a tail has its line, with the same client for each server.

A SERVER is tailwater=BINARY, victorialogs=BINARY or loki=BINARY. A suffix tells builds apart, as in
tailwater-old=BINARY. The servers take turns, and each run has a new process. Tails have the
server's default parameters. The exit code is 1 if a tail of Tailwater has missed a line.
"""

import argparse
import asyncio
import json
import math
import statistics
import sys
import tempfile
import time
import urllib.parse
from collections.abc import AsyncIterator
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path

from .common.products import Contender, Product, parse_contender, run_contender
from .common.pushes import Stream
from .common.servers import LOOPBACK, RequestError
from .common.websocket import WebSocket

LOGQL = urllib.parse.urlencode({"query": '{app="shop"}'})
# With a stream selector, VictoriaLogs would overlook the new stream for up to 10 seconds.
LOGSQL = urllib.parse.urlencode({"query": "app:=shop"})

TEXT = 'level=info msg="order is paid" route=/api/v1/checkout status=200 duration=12ms'
PUSHES_PER_SECOND = 100
LINES_PER_PUSH = (1, 100)

# Loki confirms a tail before that follows the ingester.
OPEN_SECONDS = 2
# A line that has not come this long after the last push counts as missed.
SETTLE_SECONDS = 8


@dataclass(frozen=True)
class Run:
    p50_ms: float
    p99_ms: float
    missed: int


async def follow_websocket(port: int) -> AsyncIterator[list[str]]:
    tail = await WebSocket.open(port, f"/loki/api/v1/tail?{LOGQL}")
    with closing(tail.writer):
        while True:
            frame = await tail.receive()
            yield [entry[1] for stream in frame.get("streams") or [] for entry in stream["values"]]


async def follow_json_lines(port: int) -> AsyncIterator[list[str]]:
    reader, writer = await asyncio.open_connection(LOOPBACK, port)
    with closing(writer):
        # A response to version 1.0 has no chunks.
        writer.write(f"GET /select/logsql/tail?{LOGSQL} HTTP/1.0\r\n\r\n".encode())
        await reader.readuntil(b"\r\n\r\n")
        async for line in reader:
            # An error ends the response with plain text. Later lines count as missed.
            if not line.startswith(b"{"):
                message = line + await reader.read()
                print(f"The server has ended a tail: {message.decode().strip()}", file=sys.stderr)
                return
            yield [json.loads(line)["_msg"]]


async def note_arrivals(tail: AsyncIterator[list[str]], arrivals: dict[str, float], count: int) -> None:
    async for lines in tail:
        now = time.perf_counter()
        for line in lines:
            arrivals.setdefault(line, now)
        if len(arrivals) == count:
            return


def encode_push(product: Product, lines: list[str]) -> bytes:
    values = [(str(nanos), line) for nanos, line in enumerate(lines, time.time_ns())]
    body = json.dumps({"streams": [Stream(stream={"app": "shop"}, values=values)]})
    headers = f"Host: {LOOPBACK}\r\nContent-Type: application/json\r\nContent-Length: {len(body)}"
    return f"POST {product.push_path} HTTP/1.1\r\n{headers}\r\n\r\n{body}".encode()


async def push_lines(product: Product, port: int, pushes: int, lines_per_push: int) -> dict[str, float]:
    """Returns the time at which each line was sent. No push waits for an answer, so a stall counts in full."""
    departures: dict[str, float] = {}
    reader, writer = await asyncio.open_connection(LOOPBACK, port)
    with closing(writer):
        answers = asyncio.create_task(read_answers(reader, pushes))
        began = time.perf_counter()
        for push in range(pushes):
            await asyncio.sleep(began + push / PUSHES_PER_SECOND - time.perf_counter())
            lines = [f"{TEXT} push={push} line={line}" for line in range(lines_per_push)]
            request = encode_push(product, lines)
            departures.update(dict.fromkeys(lines, time.perf_counter()))
            writer.write(request)
        await answers
    return departures


async def read_answers(reader: asyncio.StreamReader, count: int) -> None:
    for _ in range(count):
        head = await reader.readuntil(b"\r\n\r\n")
        if not head.startswith(b"HTTP/1.1 204"):
            raise RequestError(f"a push was refused: {head!r}")


async def measure(product: Product, port: int, pushes: int, lines_per_push: int) -> Run:
    tail = follow_json_lines(port) if product is Product.VICTORIALOGS else follow_websocket(port)
    arrivals: dict[str, float] = {}
    reading = asyncio.create_task(note_arrivals(tail, arrivals, pushes * lines_per_push))
    await asyncio.sleep(OPEN_SECONDS)

    departures = await push_lines(product, port, pushes, lines_per_push)
    with suppress(asyncio.TimeoutError):
        await asyncio.wait_for(reading, SETTLE_SECONDS)

    latencies = sorted((arrival - departures[line]) * 1000 for line, arrival in arrivals.items()) or [math.nan]
    return Run(statistics.median(latencies), latencies[len(latencies) * 99 // 100], len(departures) - len(arrivals))


def measure_new_server(contender: Contender, seconds: int, lines_per_push: int) -> Run:
    with tempfile.TemporaryDirectory() as folder, run_contender(contender, Path(folder)) as server:
        return asyncio.run(measure(contender.product, server.port, seconds * PUSHES_PER_SECOND, lines_per_push))


def main(parser: argparse.ArgumentParser, arguments: list[str]) -> int:
    parser.add_argument("servers", type=parse_contender, nargs="+", metavar="SERVER")
    parser.add_argument("--seconds", type=int, default=10, help="duration of a run (10)")
    parser.add_argument("--runs", type=int, default=3, help="runs of each load, whose median is printed (3)")
    options = parser.parse_args(arguments)

    has_missed = False
    print("| lines per second | server | p50, ms | p99, ms | missed lines |\n|---|---|---|---|---|")
    for lines_per_push in LINES_PER_PUSH:
        all_runs: dict[Contender, list[Run]] = {contender: [] for contender in options.servers}
        for contender in options.servers * options.runs:
            all_runs[contender].append(measure_new_server(contender, options.seconds, lines_per_push))

        rate = lines_per_push * PUSHES_PER_SECOND
        for contender, runs in all_runs.items():
            p50 = statistics.median(run.p50_ms for run in runs)
            p99 = statistics.median(run.p99_ms for run in runs)
            missed = statistics.mean(run.missed for run in runs) / (rate * options.seconds)
            print(f"| {rate:,} | {contender.name} | {p50:,.2f} | {p99:,.2f} | {missed:.1%} |", flush=True)
            has_missed |= contender.product is Product.TAILWATER and any(run.missed for run in runs)
    return int(has_missed)
