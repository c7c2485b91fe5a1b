"""The product's own clients for the proof: agents that push numbered lines, tails and queries."""

import re
import socket
import subprocess
import threading
import time
import urllib.request
from collections import Counter
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from support import BINARY, run, wait_for

SELECTOR = '{app="proof"}'
LINES_PER_SECOND = 50
TICK_SECONDS = 0.1


def line_of(sender: str, number: int) -> str:
    return f'level=info sender={sender} number={number} msg="order {number * 7919 % 10007} is paid"'


def start(stack: ExitStack, command: list[str | Path], output: Path) -> subprocess.Popen[bytes]:
    """Starts a program that ends with `stack`, and writes to `output`.out and `output`.err."""
    with Path(f"{output}.out").open("wb") as stdout, Path(f"{output}.err").open("wb") as stderr:
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=stdout, stderr=stderr, bufsize=0)
    stack.enter_context(process)
    stack.callback(process.kill)
    return process


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


@dataclass(frozen=True)
class Delivery:
    """The counters of an agent since its start."""

    acknowledged: int = 0
    retries: int = 0
    given_up: int = 0


class Sender:
    """An agent that gets numbered lines at a steady rate.

    It keeps the order of lines, so its count of stored lines names the acknowledged ones.
    """

    def __init__(self, stack: ExitStack, name: str, address: str, folder: Path) -> None:
        self.name = name
        self.delivery = Delivery()
        self._written_at: list[float] = []
        self._longest_wait = 0.0
        self._lock = threading.Lock()
        self._is_stopped = threading.Event()
        self._metrics = f"127.0.0.1:{free_port()}"

        command: list[str | Path] = [BINARY, "agent", "-", "--addr", address, "--metrics-listen", self._metrics]
        command += ["--label", "app=proof", "--label", f"sender={name}", "--state", folder / f"{name}.state"]
        self._process = start(stack, command, folder / name)
        wait_for(f"the metrics of {name}", self._read_delivery)

        self._thread = threading.Thread(target=self._write_lines, daemon=True)
        self._thread.start()
        stack.callback(self.stop)

    @property
    def written(self) -> int:
        return len(self._written_at)

    def is_running(self) -> bool:
        return self._process.poll() is None

    def acknowledged_lines(self) -> set[str]:
        return {line_of(self.name, number) for number in range(self.delivery.acknowledged)}

    def take_longest_wait(self) -> float:
        """Returns the longest time from a line to its acknowledgement since the last call."""
        with self._lock:
            longest = self._longest_wait
            self._longest_wait = 0.0
        return longest

    def stop(self) -> None:
        """Writes no further lines. The agent still delivers those that it has."""
        self._is_stopped.set()
        self._thread.join()

    def has_delivered(self, lines: int) -> bool:
        self._observe()
        return self.delivery.acknowledged + self.delivery.given_up >= lines

    def _write_lines(self) -> None:
        assert self._process.stdin
        began = time.monotonic()
        while not self._is_stopped.wait(TICK_SECONDS):
            now = time.monotonic()
            numbers = range(self.written, int((now - began) * LINES_PER_SECOND))
            self._written_at += [now] * len(numbers)
            self._process.stdin.write("".join(f"{line_of(self.name, number)}\n" for number in numbers).encode())
            self._observe()

    def _observe(self) -> None:
        with self._lock:
            oldest_waiting = self.delivery.acknowledged
            self.delivery = self._read_delivery() or self.delivery
            if oldest_waiting < self.written:
                waited = time.monotonic() - self._written_at[oldest_waiting]
                self._longest_wait = max(self._longest_wait, waited)

    def _read_delivery(self) -> Delivery | None:
        try:
            with urllib.request.urlopen(f"http://{self._metrics}/metrics", timeout=10) as response:
                page = response.read().decode()
        except OSError:
            return None

        totals: Counter[str] = Counter()
        for name, value in re.findall(r"^tailwater_agent_(\w+)_total\S* (\d+)$", page, re.MULTILINE):
            totals[name] += int(value)
        return Delivery(totals["sent_lines"], totals["retries"], totals["refused_lines"] + totals["dropped_lines"])


class Tail:
    """The command `tail`, which reconnects and resumes by itself."""

    def __init__(self, stack: ExitStack, name: str, address: str, folder: Path) -> None:
        self.name = name
        self._output = folder / name
        position = folder / f"{name}.position"

        command: list[str | Path] = [BINARY, "tail", SELECTOR, "--addr", address, "--output", "raw", "--quiet"]
        self._process = start(stack, [*command, "--resume-file", position], self._output)
        wait_for(f"the first token of {name}", position.exists)

    def is_running(self) -> bool:
        return self._process.poll() is None

    def lines(self) -> Counter[str]:
        # The text after the last line break is still being written.
        return Counter(Path(f"{self._output}.out").read_text().split("\n")[:-1])

    def reported_losses(self) -> list[str]:
        """Returns the command's messages. With `--quiet` they are only errors and losses."""
        return Path(f"{self._output}.err").read_text().splitlines()


def query_all(address: str) -> Counter[str] | None:
    """Returns all lines, or nothing if the server fails or admits that some may be missing."""
    flags = ["--limit", "0", "--batch", "5000", "--since", "24h", "--output", "raw", "--quiet", "--fail-on-partial"]
    result = run(BINARY, "query", SELECTOR, "--addr", address, *flags, check=False)
    return Counter(result.stdout.splitlines()) if result.returncode == 0 else None
