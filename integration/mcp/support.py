"""Servers, pushes and clients for the tests."""

import contextlib
import json
import os
import re
import subprocess
import tempfile
import urllib.request
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

SECOND = 1_000_000_000


class Entry(NamedTuple):
    labels: Mapping[str, str]
    time: int
    line: str
    metadata: Mapping[str, str] = {}


def binary() -> str:
    return os.environ["TAILWATER_BIN"]


@contextlib.contextmanager
def serve(**settings: str) -> Iterator[str]:
    """Runs a server with these variables, and yields its URL."""
    with tempfile.TemporaryDirectory() as folder:
        command = [binary(), "serve", "--log-level=error", f"--data-dir={folder}", "--http-listen=127.0.0.1:0"]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True, env={**os.environ, **settings}) as server:
            try:
                line = next(line for line in server.stderr or [] if line.startswith("listening"))
                yield "http://" + find(r"http=(\S+)", line)
            finally:
                server.terminate()


def push(url: str, entries: Iterable[Entry]) -> None:
    streams: dict[str, list[object]] = {}
    for labels, time, line, metadata in entries:
        streams.setdefault(json.dumps(labels), []).append([str(time), line, metadata])

    body = {"streams": [{"stream": json.loads(labels), "values": values} for labels, values in streams.items()]}
    headers = {"Content-Type": "application/json"}
    urllib.request.urlopen(
        urllib.request.Request(f"{url}/loki/api/v1/push", json.dumps(body).encode(), headers)
    ).close()


def find(pattern: str, text: str) -> str:
    """Returns the first group of the first match."""
    found = re.search(pattern, text, re.MULTILINE)
    assert found, f"no {pattern} in:\n{text}"
    return found[1]
