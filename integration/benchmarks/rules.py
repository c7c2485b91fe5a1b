"""Measures what 1,000 rules add to a server under load, and prints a Markdown table.

  bench rules tailwater=BINARY loki=BINARY

Each server runs twice on an empty folder, without rules and with the same files of rules. Both runs get
a day of history and then a steady load, for the same time. The exit code is 1 if a rule of Tailwater is
not healthy.
"""

import argparse
import json
import random
import re
import signal
import socket
import statistics
import sys
import tempfile
import threading
import time
import urllib.parse
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from .common.products import Contender, Product, parse_contender, run_contender
from .common.pushes import DAY_SECONDS, NANOS, PUSH_PATH
from .common.servers import LOOPBACK, RequestError, Server
from .common.websocket import encode_upgrade

SERVICES = 100
PODS = 3
PUSHES_PER_SECOND = 40
TURN_SECONDS = 60
PROBE = re.compile(rb"probe (\d+)")

# The rules of each service. `$S` is its selector.
QUERIES = [
    'sum(count_over_time($S |= "payment failed" [5m])) > 500',
    'sum by (pod) (count_over_time($S |= "timeout" [15m])) > 500',
    'sum(count_over_time($S |~ "panic|fatal" [24h])) > 0',
    "sum by (pod) (rate($S [5m])) > 1000",
    "sum(bytes_over_time($S [24h])) > 1e13",
    "absent_over_time($S [10m])",
    'sum(rate($S |= `"level":"error"` [1h])) / sum(rate($S [1h])) > 0.5',
    'sum by (route) (count_over_time($S |= `"status":5` | json | status >= 500 | __error__="" [6h])) > 100000',
    'max(max_over_time($S | json ms | unwrap ms | __error__="" [30m]) by (pod)) > 60000',
    'sum by (pod) (count_over_time($S != "health" [12h])) > 1e9',
]


@dataclass
class Phase:
    """Measurements under the steady load. Latencies are in seconds."""

    cores: float = 0
    resident_mb: list[float] = field(default_factory=list)
    lines_per_second: float = 0
    pushes: list[float] = field(default_factory=list)
    tails: list[float] = field(default_factory=list)


def make_lines() -> list[str]:
    """Returns lines as JSON strings, of which 2 % are errors."""
    rng = random.Random(1)
    lines = []
    for number in range(10_007):
        is_error = number % 50 == 0
        record = {
            "level": "error" if is_error else "info",
            "msg": rng.choice(["payment failed", "upstream timeout"]) if is_error else "request served",
            "route": rng.choice(["/cart", "/search", "/orders", "/checkout", "/health"]),
            "status": 502 if is_error else 200,
            "ms": int(rng.expovariate(1 / 80)),
            "user": f"u{rng.randrange(10**6)}",
            "trace_id": f"{rng.getrandbits(128):032x}",
        }
        lines.append(json.dumps(json.dumps(record, separators=(",", ":"))))
    return lines


class Pusher:
    """Makes pushes as the agent of a node does, with one pod of every service."""

    def __init__(self, server: Server) -> None:
        self.server = server
        self.lines = make_lines()
        self.count = 0

    def make_body(self, pod: int, nanos: int, lines_per_stream: int, probe: bool) -> bytes:
        streams = []
        for service in range(SERVICES):
            values = ",".join(
                f'["{nanos + index}",{self.lines[(self.count + index) % len(self.lines)]}]'
                for index in range(lines_per_stream)
            )
            self.count += lines_per_stream
            streams.append(f'{{"stream":{{"app":"s{service}","pod":"s{service}-{pod}"}},"values":[{values}]}}')
        if probe:
            streams.append(f'{{"stream":{{"app":"probe"}},"values":[["{nanos}","probe {time.monotonic_ns()}"]]}}')
        return f'{{"streams":[{",".join(streams)}]}}'.encode()

    def push_history(self) -> None:
        """Gives every pod lines in every minute of the last day, so that all windows are full."""
        start = time.time_ns() - DAY_SECONDS * NANOS
        for minute in range(1440):
            for pod in range(PODS):
                self.server.request(PUSH_PATH, body=self.make_body(pod, start + minute * 60 * NANOS, 2, probe=False))

    def push_steadily(self, rate: int, seconds: float, phase: Phase) -> None:
        lines_per_stream = max(1, rate // PUSHES_PER_SECOND // SERVICES)
        start = time.monotonic()
        number = 0
        while time.monotonic() < start + seconds:
            time.sleep(max(0, start + number / PUSHES_PER_SECOND - time.monotonic()))
            body = self.make_body(number % PODS, time.time_ns(), lines_per_stream, probe=True)
            sent = time.monotonic()
            self.server.request(PUSH_PATH, body=body)
            phase.pushes.append(time.monotonic() - sent)
            if number % PUSHES_PER_SECOND == 0:
                phase.resident_mb.append(self.server.resident_bytes() / 1e6)
            number += 1
        phase.lines_per_second = number * lines_per_stream * SERVICES / (time.monotonic() - start)


def follow_probes(connection: socket.socket, latencies: list[float]) -> None:
    """Reads a tail until it is shut down. A server's frames are not masked, so their text can be searched."""
    opened = time.monotonic_ns()
    # Linux resets the connection if the last probe arrives after the shutdown.
    with suppress(ConnectionResetError):
        while data := connection.recv(1 << 16):
            now = time.monotonic_ns()
            latencies.extend((now - int(sent)) / NANOS for sent in PROBE.findall(data) if int(sent) > opened)


def open_tail(server: Server) -> socket.socket:
    query = urllib.parse.urlencode({"query": '{app="probe"}', "start": time.time_ns()})
    connection = socket.create_connection((LOOPBACK, server.port))
    connection.sendall(encode_upgrade(f"/loki/api/v1/tail?{query}"))
    return connection


def measure(pusher: Pusher, rate: int, turns: int) -> Phase:
    """Runs the load for one turn, in which windows are read, and measures the turns after it."""
    pusher.push_steadily(rate, TURN_SECONDS, Phase())

    phase = Phase()
    with open_tail(pusher.server) as tail:
        reader = threading.Thread(target=follow_probes, args=(tail, phase.tails))
        reader.start()
        cpu_before = pusher.server.cpu_seconds()
        start = time.monotonic()
        try:
            pusher.push_steadily(rate, turns * TURN_SECONDS, phase)
        finally:
            tail.shutdown(socket.SHUT_RDWR)
            reader.join()

    phase.cores = (pusher.server.cpu_seconds() - cpu_before) / (time.monotonic() - start)
    return phase


def write_rules(folder: Path) -> None:
    for service in range(SERVICES):
        selector = f'{{app="s{service}"}}'
        queries = [query.replace("$S", selector) for query in QUERIES]
        rules = [{"alert": f"Rule{index}", "expr": query} for index, query in enumerate(queries)]
        staged = folder / ".staged"
        staged.write_text(json.dumps({"groups": [{"name": f"s{service}", "rules": rules}]}))
        staged.rename(folder / f"s{service}.yaml")


def count_healthy(server: Server) -> int:
    """Counts the rules that have had a turn without an error in the last two intervals."""
    oldest = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(time.time() - 2 * TURN_SECONDS))
    groups = json.loads(server.request("/prometheus/api/v1/rules"))["data"]["groups"]
    rules = [rule for group in groups for rule in group["rules"]]
    return sum(rule["health"] == "ok" and rule["lastEvaluation"] >= oldest for rule in rules)


def format_ms(latencies: list[float]) -> str:
    if len(latencies) < 2:
        return "none arrived"
    return f"{statistics.median(latencies) * 1e3:.2f}, {statistics.quantiles(latencies, n=100)[98] * 1e3:.1f}"


def print_row(name: str, rules: str, phase: Phase) -> None:
    memory = f"{statistics.mean(phase.resident_mb):.0f}, {max(phase.resident_mb):.0f}"
    figures = f"{phase.lines_per_second:.0f} | {phase.cores:.3f} | {memory}"
    print(f"| {name} | {rules} | {figures} | {format_ms(phase.pushes)} | {format_ms(phase.tails)} |", flush=True)


def run(contender: Contender, rate: int, turns: int, has_rules: bool) -> bool:
    """Prints one row, and returns true if the server has kept up."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "rules/fake").mkdir(parents=True)
        storage = {"type": "local", "local": {"directory": str(folder / "rules")}}
        ruler = {"storage": storage, "rule_path": str(folder / "scratch"), "poll_interval": "10s"}

        # After SIGTERM, Loki would flush for minutes.
        with run_contender(contender, folder, sections=f"ruler: {json.dumps(ruler)}\n", stop=signal.SIGKILL) as server:
            pusher = Pusher(server)
            pusher.push_history()
            server.request(contender.product.flush_path, body=b"")
            server.settle(TURN_SECONDS)
            if has_rules:
                write_rules(folder / "rules/fake")

            try:
                phase = measure(pusher, rate, turns)
                healthy = count_healthy(server) if has_rules else 0
            except RequestError as error:
                print(f"| {contender.name} | failed: {error} | | | | | |")
                return False

    total = SERVICES * len(QUERIES) if has_rules else 0
    print_row(contender.name, f"{healthy} of {total} healthy" if has_rules else "none", phase)
    return healthy == total


def main(parser: argparse.ArgumentParser, arguments: list[str]) -> int:
    parser.add_argument("servers", type=parse_contender, nargs="+", metavar="SERVER", help="(tailwater|loki)=BINARY")
    parser.add_argument("--rate", type=int, default=20_000, help="lines per second (20,000)")
    parser.add_argument("--turns", type=int, default=2, help="measured minutes of each run (2)")
    options = parser.parse_args(arguments)
    if any(contender.product is Product.VICTORIALOGS for contender in options.servers):
        parser.error("VictoriaLogs evaluates no rules")

    print("| server | rules | lines/s | cores | MB: mean, highest | push: median, p99 ms | tail: median, p99 ms |")
    print("|---|---|---|---|---|---|---|")
    failures = []
    for contender in options.servers:
        for has_rules in (False, True):
            if not run(contender, options.rate, options.turns, has_rules):
                failures.append(contender)

    for contender in failures:
        print(f"WARNING: {contender.name} has not kept up with its rules", file=sys.stderr)
    return int(any(contender.product is Product.TAILWATER for contender in failures))
