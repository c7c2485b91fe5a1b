"""Keeps an installation under load, and judges each change to it.

A step passes if:
* each line that was acknowledged up to its end is once in a query, and once in each tail;
* no tail has reported a gap, and no sender has given up a line;
* no line has waited longer for its acknowledgement than the step allows;
* no container has been restarted or has failed, unless a deletion by force explains it.

A query is repeated while it fails or warns. The first one that claims to be complete counts.
"""

import json
import shutil
import subprocess
import tempfile
import threading
import time
import unittest
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from proof_clients import LINES_PER_SECOND, Sender, Tail, query_all, start
from proof_crashes import Crashes
from support import Namespace, Object, wait_for

TAILS = 2
# The load continues for this long after a change, so that its result has to carry some.
SECONDS_AFTER_CHANGE = 3
# A resumed tail may hold lines back for a minute, after the backoff of its client.
TAIL_PATIENCE_SECONDS = 90

HEADINGS = ("step", "seconds", "acknowledged", "retried pushes", "longest wait", "lost", "repeated")


def print_row(step: str, *cells: object) -> None:
    columns = (f"{cell!s:>{len(heading)}}" for cell, heading in zip(cells, HEADINGS[1:], strict=True))
    print(f"{step:<36}", *columns, sep="  ", flush=True)


@dataclass
class Reading:
    """The faults in what a query or a tail has delivered."""

    reader: str
    lost: set[str]
    repeated: set[str]

    @classmethod
    def of(cls, reader: str, lines: Counter[str], acknowledged: set[str]) -> "Reading":
        return cls(reader, acknowledged - lines.keys(), {line for line, count in lines.items() if count > 1})

    def faults(self) -> Iterator[str]:
        if self.lost:
            yield f"{self.reader} lacks {len(self.lost)} lines, such as: {min(self.lost)}"
        if self.repeated:
            yield f"{self.reader} repeats {len(self.repeated)} lines, such as: {min(self.repeated)}"


class PodWatch:
    """Notes the crashes in a namespace, also of pods that are gone since, and saves all logs."""

    def __init__(self, stack: ExitStack, namespace: Namespace, folder: Path) -> None:
        self.crashes = Crashes()
        self._kubectl = ["kubectl", "--namespace", namespace.name]
        self._folder = folder
        self._followed: set[str] = set()
        self._followers = stack.enter_context(ExitStack())

        command = [*self._kubectl, "get", "pods", "--watch", "--output", r'jsonpath={@}{"\n"}']
        self._process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
        thread = threading.Thread(target=self._watch, daemon=True)
        thread.start()
        stack.callback(thread.join)
        stack.callback(self._process.kill)

    def is_running(self) -> bool:
        return self._process.poll() is None

    def _watch(self) -> None:
        assert self._process.stdout
        for line in self._process.stdout:
            pod = json.loads(line)
            for container in pod["status"].get("containerStatuses", []):
                self.crashes.note(pod, container)
                self._save_log(pod, container)

    def _save_log(self, pod: Object, container: Object) -> None:
        if "running" not in container["state"] or container["containerID"] in self._followed:
            return

        self._followed.add(container["containerID"])
        name = pod["metadata"]["name"]
        command: list[str | Path] = [*self._kubectl, "logs", "--follow", name, "--container", container["name"]]
        start(self._followers, command, self._folder / f"pod-{len(self._followed):02}-{name}")


class Judge:
    """Prints a row for each step, and fails the test at the first step with a fault."""

    def __init__(self, test: unittest.TestCase, namespace: Namespace, push_services: list[str]) -> None:
        self._namespace = namespace
        self._push_services = push_services
        self._folder = Path(tempfile.mkdtemp(prefix="proof-"))
        self._stack = ExitStack()
        test.addCleanup(self._stack.close)
        self._pods = PodWatch(self._stack, namespace, self._folder)
        self._senders: list[Sender] = []
        self._tails: list[Tail] = []
        self._acknowledged = 0
        self._retries = 0

        print(f"\n{test.id().rpartition('.test_')[2]}: a failure leaves all logs in {self._folder}")
        print_row(*HEADINGS)

    @contextmanager
    def step(self, name: str, longest_wait: float) -> Iterator[None]:
        """Judges the change that the block makes. The first installs, and the load follows it."""
        began = time.monotonic()
        yield

        if not self._senders:
            self._start_load()
        self._judge(name, began, longest_wait, further_lines=SECONDS_AFTER_CHANGE * LINES_PER_SECOND)

    def expect_kill(self, pod: Object) -> None:
        self._pods.crashes.expect_kill(pod)

    def finish(self, longest_wait: float) -> None:
        """Ends the load, and judges all lines that were written."""
        began = time.monotonic()
        for sender in self._senders:
            sender.stop()
        self._judge("end the load", began, longest_wait, further_lines=0)

        self._stack.close()
        shutil.rmtree(self._folder)

    def _start_load(self) -> None:
        # A service follows its pods with a delay, and a tail tries its first connection only once.
        address = self._namespace.address_of("tailwater")
        wait_for("a first answer", lambda: query_all(address) is not None)

        for number in range(TAILS):
            self._tails.append(Tail(self._stack, f"tail-{number}", address, self._folder))
        for number, service in enumerate(self._push_services):
            address = self._namespace.address_of(service)
            self._senders.append(Sender(self._stack, f"sender-{number}", address, self._folder))

    def _judge(self, step: str, began: float, longest_wait: float, further_lines: int) -> None:
        goals = {sender: sender.written + further_lines for sender in self._senders}
        wait_for("acknowledgements", lambda: all(sender.has_delivered(goal) for sender, goal in goals.items()))

        lines = {line for sender in self._senders for line in sender.acknowledged_lines()}
        retries = sum(sender.delivery.retries for sender in self._senders)
        waited = max(sender.take_longest_wait() for sender in self._senders)
        readings = [self._read_query(lines), *(self._read_tail(tail, lines) for tail in self._tails)]

        lost = {line for reading in readings for line in reading.lost}
        repeated = {line for reading in readings for line in reading.repeated}
        seconds = round(time.monotonic() - began)
        news = [len(lines) - self._acknowledged, retries - self._retries]
        print_row(step, seconds, *news, f"{waited:.1f} s", len(lost), len(repeated))
        self._acknowledged = len(lines)
        self._retries = retries

        faults = [fault for reading in readings for fault in reading.faults()]
        faults += self._faults_of_programs()
        if waited > longest_wait:
            faults.append(f"a line has waited {waited:.1f} s for its acknowledgement; {longest_wait} s are allowed")
        if faults:
            raise AssertionError("\n  ".join([f"the step '{step}' fails:", *faults]))

    def _read_query(self, acknowledged: set[str]) -> Reading:
        address = self._namespace.address_of("tailwater")

        def read() -> Reading | None:
            lines = query_all(address)
            return None if lines is None else Reading.of("the query", lines, acknowledged)

        return wait_for("a query without a warning", read)

    def _read_tail(self, tail: Tail, acknowledged: set[str]) -> Reading:
        deadline = time.monotonic() + TAIL_PATIENCE_SECONDS
        while True:
            reading = Reading.of(tail.name, tail.lines(), acknowledged)
            if not reading.lost or tail.reported_losses() or time.monotonic() > deadline:
                return reading
            time.sleep(1)

    def _faults_of_programs(self) -> Iterator[str]:
        for sender in self._senders:
            if sender.delivery.given_up:
                yield f"{sender.name} has given up {sender.delivery.given_up} lines"
            if not sender.is_running():
                yield f"{sender.name} has ended"

        for tail in self._tails:
            for loss in tail.reported_losses():
                yield f"{tail.name} says: {loss}"
            if not tail.is_running():
                yield f"{tail.name} has ended"

        yield from sorted(self._pods.crashes.found)
        if not self._pods.is_running():
            yield "the watch of the pods has ended, so crashes may have been missed"
