"""Runs the named tests, or all files side by side, and describes the cluster at a failure."""

import faulthandler
import os
import signal
import subprocess
import sys
import tempfile
import time
import unittest
from concurrent.futures import ThreadPoolExecutor, as_completed
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from support import NODE, Namespace, run

# The tests mostly wait for pods.
FILES_PER_CORE = 3
FILE_TIMEOUT_SECONDS = 900
LOG_LINES = 30


def show(*command: str) -> None:
    result = run(*command, check=False)
    print(f"\n$ {' '.join(command)}\n{result.stdout}{result.stderr}", end="", file=sys.stderr, flush=True)


def show_namespace(namespace: Namespace) -> None:
    kubectl = ("kubectl", "--namespace", namespace.name)
    show(*kubectl, "get", "pods,deployments,statefulsets,daemonsets,jobs,persistentvolumeclaims")
    show(*kubectl, "events")

    for pod in namespace.items("pods"):
        status = pod["status"]
        for container in status.get("initContainerStatuses", []) + status.get("containerStatuses", []):
            logs = (*kubectl, "logs", pod["metadata"]["name"], "--container", container["name"])
            if container["restartCount"] > 0:
                show(*logs, f"--tail={LOG_LINES}", "--limit-bytes=20000", "--previous")
            show(*logs, f"--tail={LOG_LINES}", "--limit-bytes=20000")


def show_node() -> None:
    show("kubectl", "get", "pods", "--all-namespaces")
    show("kubectl", "describe", "node")
    show("tail", f"--lines={LOG_LINES}", str(NODE / "logs/kubelet.log"), str(NODE / "logs/containerd.log"))


class Result(unittest.TextTestResult):
    """Describes the namespaces of a test when it fails, because its cleanup deletes them."""

    def __init__(self, stream: Any, descriptions: bool, verbosity: int, **options: Any) -> None:
        super().__init__(stream, descriptions, verbosity, **options)
        self.last_shown = -1

    def addError(self, test: unittest.TestCase, err: Any) -> None:
        super().addError(test, err)
        self.show_namespaces()

    def addFailure(self, test: unittest.TestCase, err: Any) -> None:
        super().addFailure(test, err)
        self.show_namespaces()

    def addSubTest(self, test: unittest.TestCase, subtest: unittest.TestCase, err: Any) -> None:
        super().addSubTest(test, subtest, err)
        if err is not None:
            self.show_namespaces()

    def show_namespaces(self) -> None:
        # Subtests often fail together.
        if self.last_shown == self.testsRun:
            return
        self.last_shown = self.testsRun

        for namespace in list(Namespace.existing):
            try:
                show_namespace(namespace)
            except (AssertionError, subprocess.TimeoutExpired) as error:
                print(f"{namespace.name} cannot be described: {error}", file=sys.stderr)


@dataclass
class Outcome:
    name: str
    has_passed: bool
    seconds: float
    output: str

    def summary(self) -> str:
        return f"{self.seconds:6.0f} s  {self.name}{'' if self.has_passed else '  FAILED'}"


def run_file(name: str) -> Outcome:
    began = time.monotonic()

    # A pipe would stay open for as long as any program that a test has left behind.
    with tempfile.TemporaryFile("w+", errors="replace") as output:
        process = subprocess.Popen([sys.executable, "-u", __file__, name], stdout=output, stderr=output)
        try:
            process.wait(FILE_TIMEOUT_SECONDS)
        except subprocess.TimeoutExpired:
            process.terminate()
            process.wait()
            print(f"\nThe file was stopped after {FILE_TIMEOUT_SECONDS} s.", file=output)

        output.seek(0)
        return Outcome(name, process.returncode == 0, time.monotonic() - began, output.read())


def run_all_files() -> bool:
    # The longest files tend to take longest, so they begin first.
    files = sorted(Path(__file__).parent.glob("test_*.py"), key=lambda file: file.stat().st_size, reverse=True)
    jobs = int(os.environ.get("TAILWATER_TEST_JOBS") or FILES_PER_CORE * len(os.sched_getaffinity(0)))

    outcomes = []
    with ThreadPoolExecutor(jobs) as pool:
        for finished in as_completed([pool.submit(run_file, file.stem) for file in files]):
            outcome = finished.result()
            outcomes.append(outcome)
            print(f"\n--- {outcome.summary().strip()}\n{outcome.output}", end="", flush=True)

    have_passed = all(outcome.has_passed for outcome in outcomes)
    if not have_passed:
        show_node()

    print("", *(outcome.summary() for outcome in outcomes), sep="\n")
    return have_passed


if __name__ == "__main__":
    if len(sys.argv) == 1:
        sys.exit(0 if run_all_files() else 1)

    # A file that is stopped shows where it has hung.
    faulthandler.register(signal.SIGTERM, chain=True)
    unittest.main(module=None, testRunner=unittest.TextTestRunner(verbosity=2, resultclass=Result))
