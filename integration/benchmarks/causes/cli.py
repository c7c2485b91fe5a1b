"""Counts how often a comparison names the true cause of an incident, and none in a quiet range.

  bench causes record FOLDER [--seed 1]
  bench causes judge FOLDER BINARY [--cases seen|held-out|all]

`record` runs a shop of nginx, Express, Flask and PostgreSQL for about six minutes, and keeps the
logs of each case in FOLDER. It needs nginx, node, npm, initdb, pg_ctl and psql in PATH, and installs
libraries from npm and PyPI into FOLDER. `judge` pushes these logs to a server, prints the best
explanation of each case, and keeps the whole answers in FOLDER/answers.
"""

import argparse
import gzip
import json
import re
import tempfile
from collections import defaultdict
from pathlib import Path
from typing import Any

from ..common.processes import find_program
from ..common.products import TAILWATER_CONFIG, run_tailwater
from ..common.pushes import PUSH_PATH
from ..common.servers import Server, pick_port
from .cases import CASES, HELD_OUT, RANGE_SECONDS, Case
from .recording import RANGE_START, record
from .shop import run_shop

SELECTIONS = {"seen": [case for case in CASES if case not in HELD_OUT], "held-out": HELD_OUT, "all": CASES}


def recording_of(case: Case, folder: Path) -> Path:
    return folder / f"{case.name}.json.gz"


def record_all(folder: Path, seed: int) -> None:
    with run_shop(folder / "shop") as proxy:
        for case in CASES:
            streams = record(case, seed, proxy, folder / "shop")
            recording_of(case, folder).write_bytes(gzip.compress(json.dumps({"streams": streams}).encode(), 3))
            print(f"{case.name}: {sum(len(stream['values']) for stream in streams)} lines", flush=True)


def compare(server: Server, case: Case) -> bytes:
    parameters: dict[str, str | int] = {
        "query": f'{{case="{case.name}", app=~"{case.services}"}}{case.stages}',
        "start": RANGE_START,
        "end": RANGE_START + RANGE_SECONDS,
        "baseline_start": RANGE_START - case.baseline_seconds,
    }
    return server.request("/api/v1/compare", parameters)


def describe_best(data: Any) -> str | None:
    """Returns the best explanation as the page shows it."""
    best = data["best"]
    if best is None:
        return None
    if best["list"] == "fields":
        conditions = data["fields"][best["index"]]["conditions"]
        return " ".join(test["name"] + test["op"] + test.get("text", test["value"]) for test in conditions)

    row = data["kinds"][best["kind"]] if "kind" in best else data["messages"][best["index"]]
    return f"{row['change']}: {row['shape']}"


def judge(case: Case, explanation: str | None) -> str:
    if explanation is None:
        return "absent" if case.cause else "right"
    return "right" if case.cause and re.search(case.cause, explanation) else "wrong"


def judge_all(folder: Path, binary: Path, cases: list[Case]) -> None:
    (folder / "answers").mkdir(exist_ok=True)
    verdicts: dict[str, list[str]] = defaultdict(list)
    for case in cases:
        # Each case has a server of its own, because the lines of another would make its logs older.
        with (
            tempfile.TemporaryDirectory(dir=folder) as data,
            run_tailwater(binary, Path(data), pick_port(), TAILWATER_CONFIG) as server,
        ):
            server.request(PUSH_PATH, body=gzip.decompress(recording_of(case, folder).read_bytes()))
            answer = compare(server, case)
        (folder / "answers" / f"{case.name}.json").write_bytes(answer)

        explanation = describe_best(json.loads(answer)["data"])
        verdict = judge(case, explanation)
        group = f"{'held-out' if case in HELD_OUT else 'seen'} {'incidents' if case.cause else 'quiet ranges'}"
        verdicts[group].append(verdict)
        print(f"{verdict:7}{case.name:37}{explanation or '-':.120}", flush=True)

    for group, found in verdicts.items():
        print(f"{group}: {found.count('right')} of {len(found)} right, {found.count('wrong')} wrong")


def main(parser: argparse.ArgumentParser, arguments: list[str]) -> int:
    commands = parser.add_subparsers(dest="command", required=True)
    recorder = commands.add_parser("record")
    recorder.add_argument("folder", type=Path)
    recorder.add_argument("--seed", type=int, default=1)
    judging = commands.add_parser("judge")
    judging.add_argument("folder", type=Path)
    judging.add_argument("binary", type=find_program)
    judging.add_argument("--cases", choices=SELECTIONS, default="seen")
    options = parser.parse_args(arguments)

    if options.command == "record":
        record_all(options.folder.absolute(), options.seed)
    else:
        judge_all(options.folder.absolute(), options.binary, SELECTIONS[options.cases])
    return 0
