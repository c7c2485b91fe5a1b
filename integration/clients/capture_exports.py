"""Reads a capture and its exports with DuckDB, pandas and PyArrow.

Usage: capture_exports.py BINARY
"""

import json
import subprocess
import sys
import tempfile
import urllib.request
from pathlib import Path
from typing import Any

import duckdb
import pandas as pd
import pyarrow.parquet as pq

START = 1_772_359_200_000_000_001
TEXTS = ["", 'a "quoted", line', "two\nlines\r\n", " leading", "=1+1", "<b>&</b> ü 日本語 🥐\u2028", "x" * 70_000]
LINES = 140_000

Row = tuple[int, dict[str, str], str]


def row(number: int) -> Row:
    labels = {} if number % 1000 == 3 else {"app": f"app-{number % 3}", "bäcker": "a;b=c"}
    return START + number * 1_000_000, labels, TEXTS[number] if number < len(TEXTS) else f"line {number}"


def record(capture: list[str], folder: Path, rows: list[Row]) -> None:
    command = [*capture, "recv", "--listen", "127.0.0.1:0", "--dir", str(folder), "--max-file", "4MB"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as receiver:
        try:
            assert receiver.stderr
            address = receiver.stderr.readline().split("listening on ")[1].split(",")[0]
            streams = [{"stream": labels, "values": [[str(time), text]]} for time, labels, text in rows]
            body = json.dumps({"streams": streams}).encode()
            url = f"http://{address}/loki/api/v1/push"
            urllib.request.urlopen(urllib.request.Request(url, body, {"Content-Type": "application/json"})).close()
        finally:
            receiver.terminate()
            receiver.communicate()


def sql(query: str) -> list[Any]:
    return duckdb.sql(query).fetchall()


def check(capture: list[str], work: Path) -> None:
    rows = [row(number) for number in range(LINES)]
    times, texts = [time for time, _, _ in rows], [text for _, _, text in rows]
    record(capture, work / "c", rows)
    for name, *flags in [
        ["all.parquet"],
        ["all.csv"],
        ["exact.csv", "--exact"],
        ["all.jsonl"],
        ["none.parquet", "--grep", "^never$"],
    ]:
        export = ["export", str(work / "c"), "--format", name.split(".")[1], "--out", str(work / name), *flags]
        subprocess.run([*capture, *export], check=True, capture_output=True)

    parquet = pq.ParquetFile(work / "all.parquet")
    assert [str(field.type).split("<")[0] for field in parquet.schema_arrow] == [
        "timestamp[ns, tz=UTC]",
        "map",
        "string",
    ]
    assert parquet.schema_arrow.names == ["ts", "labels", "msg"] and parquet.num_row_groups == 2
    frame = pd.read_parquet(work / "all.parquet")
    assert list(zip(frame["ts"].astype("int64"), map(dict, frame["labels"]), frame["msg"], strict=True)) == rows
    assert sql(f"select labels, msg from '{work}/all.parquet'") == [(labels, text) for _, labels, text in rows]
    late = sql(
        f"select count(*) from '{work}/all.parquet' where labels['app'] = 'app-1' and epoch(ts) >= {START // 10**9 + 135}"
    )
    assert late == [(sum(labels.get("app") == "app-1" for _, labels, _ in rows[135_000:]),)]
    assert sql(f"select count(*) from '{work}/none.parquet'") == [(0,)] and pd.read_parquet(work / "none.parquet").empty

    frame = pd.read_csv(work / "exact.csv", keep_default_na=False)
    assert list(frame["msg"]) == texts and list(pd.to_datetime(frame["ts"], utc=True).astype("int64")) == times
    safe = [("'" + text if text.startswith("=") else text,) for text in texts]
    assert sql(f"select coalesce(msg, '') from read_csv('{work}/all.csv')") == safe

    assert list(pd.read_json(work / "all.jsonl", lines=True)["msg"]) == texts
    for files in ["all.jsonl", "c/*.jsonl.zst"]:
        assert sql(f"select msg from read_ndjson('{work}/{files}')") == [(text,) for text in texts]


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        check([sys.argv[1], "capture"], Path(temporary))
