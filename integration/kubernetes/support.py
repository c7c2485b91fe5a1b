"""Shared parts of the tests. They run in the node's namespaces, where services have names."""

import difflib
import json
import os
import secrets
import subprocess
import time
import unittest
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any, ClassVar, TypeVar

BINARY = os.environ["TAILWATER_BIN"]
IMAGE = os.environ["TAILWATER_TEST_IMAGE"]
BUSYBOX = "busybox:test"
TOP = Path(__file__).resolve().parents[2]

# The folder of the node, with its certificates in pki/ and the logs of its programs in logs/.
NODE = Path(os.environ["TAILWATER_TEST_NODE"])

# Pods reach programs on the node at this address.
NODE_ADDRESS = "10.244.0.1"
PATIENCE_SECONDS = 180
SHOWN_DIFFERENCES = 20

Object = dict[str, Any]
T = TypeVar("T")


def run(*command: str | Path, stdin: str = "", check: bool = True) -> subprocess.CompletedProcess[str]:
    """Runs a program to its end. With `check`, its failure fails the test."""
    result = subprocess.run(
        command, input=stdin, capture_output=True, text=True, timeout=2 * PATIENCE_SECONDS, check=False
    )
    if check and result.returncode != 0:
        raise AssertionError(f"{command} ends with {result.returncode}:\n{result.stdout}{result.stderr}")
    return result


def wait_for(what: str, find: Callable[[], T | None]) -> T:
    """Returns the first result of `find` that is true."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not (found := find()):
        if time.monotonic() > deadline:
            raise AssertionError(f"waited in vain for {what}")
        time.sleep(0.5)
    return found


def assert_same_lines(found: list[str], expected: list[str], description: str) -> None:
    """Names each kind of difference, because a loss weighs more than another order."""
    if found == expected:
        return

    surplus = Counter(found) - Counter(expected)
    misplaced = []
    for change, _, _, start, end in difflib.SequenceMatcher(None, expected, found, autojunk=False).get_opcodes():
        if change != "equal":
            misplaced += [f"at {index}: {found[index]}" for index in range(start, end) if found[index] not in surplus]

    differences = {
        "missing": list((Counter(expected) - Counter(found)).elements()),
        "repeated": [line for line in surplus.elements() if line in expected],
        "unexpected": [line for line in surplus.elements() if line not in expected],
        "misplaced": misplaced,
    }
    report = [f"{len(lines)} {kind}: {lines[:SHOWN_DIFFERENCES]}" for kind, lines in differences.items()]
    raise AssertionError("\n".join(["the lines differ", *report, description]))


class Namespace:
    """A new namespace, which ends with its test."""

    # A failure describes these.
    existing: ClassVar[list["Namespace"]] = []

    def __init__(self, test: unittest.TestCase, pod_security: str = "privileged") -> None:
        self.name = f"test-{secrets.token_hex(4)}"
        labels = {"pod-security.kubernetes.io/enforce": pod_security}
        self.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": self.name, "labels": labels}})
        test.addCleanup(run, "kubectl", "delete", "namespace", self.name, "--wait=false")

        Namespace.existing.append(self)
        test.addCleanup(Namespace.existing.remove, self)

        wait_for("the default account", lambda: self.items("serviceaccounts"))

    def kubectl(self, *arguments: str | Path, stdin: str = "") -> str:
        return run("kubectl", "--namespace", self.name, *arguments, stdin=stdin).stdout

    def apply(self, *objects: Object) -> None:
        items = {"apiVersion": "v1", "kind": "List", "items": objects}
        self.kubectl("apply", "--filename", "-", stdin=json.dumps(items))

    def items(self, kind: str, *arguments: str) -> list[Object]:
        return list(json.loads(self.kubectl("get", kind, *arguments, "--output", "json"))["items"])

    def address_of(self, service: str, port: int = 3100) -> str:
        return f"http://{service}.{self.name}.svc.cluster.local:{port}"
