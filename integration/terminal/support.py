"""A server, a tmux and a pseudo-terminal of a test's own."""

import fcntl
import json
import os
import re
import shlex
import struct
import subprocess
import tempfile
import termios
import threading
import time
import unittest
import urllib.request
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TypeVar

BINARY = str(Path(os.environ["TAILWATER_BIN"]).resolve())
IS_LONG = bool(os.environ.get("TAILWATER_TEST_LONG"))
DEADLINE = 60
SECOND = 10**9

T = TypeVar("T")


def eventually(what: Callable[[], object], condition: Callable[[], T]) -> T:
    deadline = time.monotonic() + DEADLINE
    while not (result := condition()):
        assert time.monotonic() < deadline, what()
        time.sleep(0.01)
    return result


class Case(unittest.TestCase):
    """Each test has a folder, a server and a tmux server."""

    settings = (Path(__file__).parents[2] / "docs/bench.yaml").read_text()

    def setUp(self) -> None:
        temporary = tempfile.TemporaryDirectory(prefix="tailwater-")
        self.addCleanup(temporary.cleanup)
        self.folder = Path(temporary.name)
        self.env = {
            "PATH": os.environ["PATH"],
            "HOME": temporary.name,
            "TZ": "UTC",
            "LANG": "C.UTF-8",
            "TERM": "xterm",
            "SHELL": "/bin/bash",
            # A shell saves its history after tmux has ended, while the folder is being removed.
            "HISTFILE": "/dev/null",
        }
        self.url = "http://127.0.0.1:0"
        (self.folder / "settings.yaml").write_text(self.settings)
        self.start_server()
        self.tmux("new-session", "-d", "-s", "idle", "sleep 3600")
        self.addCleanup(self.tmux, "kill-server")
        self.tmux("set", "-g", "status", "off")

    def start_server(self) -> None:
        log = self.folder / "server.log"
        command = [
            BINARY,
            "serve",
            "--config=settings.yaml",
            "--data-dir=data",
            "--http-listen",
            self.url.removeprefix("http://"),
        ]
        with log.open("w") as errors:
            self.server = subprocess.Popen(command, cwd=self.folder, env=self.env, stderr=errors)
        self.addCleanup(self.server.wait)
        self.addCleanup(self.server.kill)
        found = eventually(log.read_text, lambda: re.search(r"listening .*http=(\S+)", log.read_text()))
        assert found
        self.url = f"http://{found[1]}"

    def push(self, app: str, lines: Iterable[tuple[int, str]], url: str = "") -> None:
        body = json.dumps({"streams": [{"stream": {"app": app}, "values": [[str(at), text] for at, text in lines]}]})
        request = urllib.request.Request(
            f"{url or self.url}/loki/api/v1/push", body.encode(), {"Content-Type": "application/json"}
        )
        urllib.request.urlopen(request).close()

    def push_numbered(self, first: int, end: int) -> None:
        """Lines of 220 bytes."""
        for start in range(first, end, 5000):
            now = time.time_ns()
            self.push(
                "load", ((now, f"n={n}; level=info ".ljust(220, "x")) for n in range(start, min(start + 5000, end)))
            )

    def flood(self, rate: int, seconds: int) -> threading.Thread:
        def run() -> None:
            began = time.monotonic()
            for step in range(seconds * 20):
                time.sleep(max(0, began + step / 20 - time.monotonic()))
                self.push_numbered(step * rate // 20, (step + 1) * rate // 20)

        thread = threading.Thread(target=run)
        thread.start()
        self.addCleanup(thread.join)
        return thread

    def tmux(self, *arguments: str) -> str:
        command = ["tmux", "-u", "-f", "/dev/null", "-S", str(self.folder / "tmux"), *arguments]
        return subprocess.run(command, cwd=self.folder, env=self.env, check=True, capture_output=True, text=True).stdout

    def view_command(self, *arguments: str) -> str:
        return shlex.join([BINARY, "view", "--addr", self.url, *arguments])

    def view(self, *arguments: str, size: tuple[int, int] = (120, 40)) -> "Pane":
        return Pane(self, f"exec {self.view_command(*arguments)}", size)

    def open_pty(self, command: str) -> tuple["subprocess.Popen[bytes]", int]:
        """Starts a shell command in a terminal of 120 x 40, and returns the terminal's side."""
        ours, theirs = os.openpty()
        fcntl.ioctl(theirs, termios.TIOCSWINSZ, struct.pack("4H", 40, 120, 0, 0))
        process = subprocess.Popen(
            ["setsid", "-c", "sh", "-c", f"exec {command}"],
            cwd=self.folder,
            env=self.env,
            stdin=theirs,
            stdout=theirs,
            stderr=theirs,
        )
        os.close(theirs)
        self.addCleanup(os.close, ours)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process, ours


class Pane:
    def __init__(self, case: Case, command: str, size: tuple[int, int] = (120, 40)) -> None:
        self.case = case
        started = case.tmux(
            "new-session", "-dPF", "#{session_id} #{pane_pid}", "-x", str(size[0]), "-y", str(size[1]), command
        )
        self.name, self.pid = started.split()[0], int(started.split()[1])

    def tmux(self, command: str, *arguments: str) -> str:
        return self.case.tmux(command, "-t", self.name, *arguments)

    def text(self, *flags: str) -> str:
        return self.tmux("capture-pane", "-p", *flags)

    def sees(self, pattern: str) -> "re.Match[str]":
        found = eventually(
            lambda: f"{pattern} in\n{self.text()}", lambda: re.search(pattern, self.text(), re.MULTILINE)
        )
        assert found
        return found

    def lacks(self, pattern: str) -> None:
        eventually(lambda: f"no {pattern} in\n{self.text()}", lambda: not re.search(pattern, self.text()))

    def press(self, *keys: str) -> "Pane":
        self.tmux("send-keys", *keys)
        return self

    def output(self) -> Path:
        """A file that gets all further output."""
        path = self.case.folder / f"output-{self.pid}"
        path.touch()
        self.tmux("pipe-pane", f"cat >>{path}")
        return path

    def cpu_seconds(self) -> float:
        fields = Path(f"/proc/{self.pid}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def megabytes(self) -> float:
        return int(Path(f"/proc/{self.pid}/smaps_rollup").read_text().split("Pss:")[1].split()[0]) / 1024
