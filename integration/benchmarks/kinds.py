"""Counts how many labelled templates `| new` finds, and how many lines it passes for each.

  bench kinds BINARY FILE...

Each FILE is a `NAME_2k.log` of Loghub, with its `NAME_2k.log_structured.csv` beside it.
"""

import argparse
import csv
import json
import statistics
import tempfile
import time
from pathlib import Path

from .common.processes import find_program
from .common.products import TAILWATER_CONFIG, run_tailwater
from .common.pushes import PUSH_PATH
from .common.servers import Server, pick_port


def find_new_lines(server: Server, log: Path) -> list[int]:
    """Returns the numbers of the lines that pass. A line's number is the offset of its timestamp."""
    start = time.time_ns() - 10**9
    lines = log.read_text(errors="replace").splitlines()
    values = [[str(start + number), line] for number, line in enumerate(lines)]
    push = {"streams": [{"stream": {"app": log.stem}, "values": values}]}
    server.request(PUSH_PATH, body=json.dumps(push).encode())

    parameters: dict[str, str | int] = {"query": f"{{app={json.dumps(log.stem)}}} | new 7d", "limit": len(lines)}
    streams = json.loads(server.request("/loki/api/v1/query_range", parameters))["data"]["result"]
    return [int(value[0]) - start for stream in streams for value in stream["values"]]


def read_templates(log: Path) -> list[str]:
    with log.with_name(f"{log.name}_structured.csv").open(errors="replace") as file:
        return [row["EventId"] for row in csv.DictReader(file)]


def main(parser: argparse.ArgumentParser, arguments: list[str]) -> int:
    parser.add_argument("binary", type=find_program)
    parser.add_argument("files", type=Path, nargs="+")
    options = parser.parse_args(arguments)

    shares = []
    ratios = []
    with (
        tempfile.TemporaryDirectory() as data,
        run_tailwater(options.binary, Path(data), pick_port(), TAILWATER_CONFIG) as server,
    ):
        for log in options.files:
            templates = read_templates(log)
            passed = [templates[number] for number in find_new_lines(server, log)]
            shares.append(len(set(passed)) / len(set(templates)))
            ratios.append(len(passed) / len(set(templates)))
            print(f"{log.stem:20}{shares[-1]:7.1%} of the templates, {ratios[-1]:.2f} lines for each")

    print(f"{'mean':20}{statistics.mean(shares):7.1%} of the templates, {statistics.mean(ratios):.2f} lines for each")
    return 0
