"""Measures the commands of captures.

  bench capture BINARY FOLDER [LINES]

It records LINES (1,200,000) generated lines into one file of FOLDER/capture, and prints processor
time and peak memory of each command: the median of five runs. If `zstd` is installed, it also
measures decompressing the file and searching its bytes, which no reader can beat.
"""

import argparse
import http.client
import json
import os
import random
import shutil
import statistics
import subprocess
from dataclasses import dataclass
from pathlib import Path

from .common.processes import find_program
from .common.pushes import PUSH_PATH
from .common.servers import LOOPBACK

START = 1_772_359_200_000_000_000
PUSH_LINES = 1000
COMMANDS = [
    "inspect capture",
    "inspect capture --verify",
    "grep refused capture --count",
    "grep [0-9]{3}ms capture --count",
    "grep refused capture -C 1",
    "grep . capture --sort",
    "export capture --format csv --out out.csv",
    "export capture --format parquet --out out.parquet",
    "triage capture --json",
]


@dataclass(frozen=True)
class Usage:
    cpu_seconds: float
    peak_mib: float


def make_line(rng: random.Random) -> str:
    number = rng.randrange(100_000)
    if number < 2000:
        return f"fatal: shelf 10.9.{number % 250}.{number % 97} refused write {number}"
    if number < 40_000:
        return f"GET /loaves/{number % 200} 200 in {number % 900}ms"
    if number < 70_000:
        return f"level=info tray={number % 40} baked={number}"
    return f"receipt {number} printed, 2 copies"


def finish(process: subprocess.Popen[bytes]) -> Usage:
    _, status, usage = os.wait4(process.pid, 0)
    process.returncode = status
    assert status == 0, process.args
    return Usage(usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024)


def record(capture: list[str], lines: int) -> Usage:
    command = [*capture, "recv", "--listen", f"{LOOPBACK}:0", "--max-file", "1TB"]
    rng = random.Random(7)
    receiver = subprocess.Popen(command, stderr=subprocess.PIPE)
    try:
        assert receiver.stderr
        connection = http.client.HTTPConnection(receiver.stderr.readline().decode().split()[5].rstrip(","))
        for first in range(0, lines, PUSH_LINES):
            values = [[str(START + n * 3_000_000), make_line(rng)] for n in range(first, first + PUSH_LINES)]
            streams = [
                {"stream": {"app": app}, "values": values[n::4]}
                for n, app in enumerate(["till", "oven", "larder", "web"])
            ]
            body = json.dumps({"streams": streams})
            connection.request("POST", PUSH_PATH, body, {"Content-Type": "application/json"})
            with connection.getresponse() as response:
                assert response.status == 204, response.read()
    finally:
        receiver.terminate()
    return finish(receiver)


def measure(command: list[str]) -> Usage:
    runs = [finish(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)) for _ in range(5)]
    return Usage(statistics.median(run.cpu_seconds for run in runs), statistics.median(run.peak_mib for run in runs))


def print_row(title: str, usage: Usage) -> None:
    print(f"{title:52} {usage.cpu_seconds:6.2f} s {usage.peak_mib:5.0f} MB", flush=True)


def main(parser: argparse.ArgumentParser, arguments: list[str]) -> int:
    parser.add_argument("binary", type=find_program)
    parser.add_argument("folder", type=Path)
    parser.add_argument("lines", type=int, nargs="?", default=1_200_000)
    options = parser.parse_args(arguments)

    capture = [str(options.binary), "capture"]
    options.folder.mkdir()
    os.chdir(options.folder)

    print_row("recv", record(capture, options.lines))
    print(f"{json.loads(Path('capture/index.jsonl').read_text())['bytes'] / 2**20:.0f} MB of lines")
    for command in COMMANDS:
        print_row(command, measure([*capture, *command.split()]))
    if shutil.which("zstd"):
        print_row("zstd -dc | grep -c", measure(["sh", "-c", "zstd -dc capture/*.zst | grep -c refused | cat"]))
    return 0
