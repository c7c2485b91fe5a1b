"""Shared parts of the tests of taps: workloads that number their lines, and the commands."""

import json
import subprocess
import tempfile
import unittest
from collections import defaultdict
from pathlib import Path

from support import BINARY, BUSYBOX, IMAGE, PATIENCE_SECONDS, Namespace, Object, run, wait_for

MISSING_IMAGE = "localhost:5999/tailwater:typo"
# With --force, a tap needs no receiver.
NOWHERE = "--force --target nowhere:3100"
WORKLOADS = "deployments,statefulsets,daemonsets"

# Each run has an ID, and its last line is the number of those before it. USR1 makes it crash.
COUNTER = """
trap code=0 TERM; trap code=1 USR1; id=$(cat /proc/sys/kernel/random/uuid); n=0
while [ -z "$code" ]; do echo "$id $n"; n=$((n + 1)); sleep 0.3; done
echo "$id end-$n"; exit $code
"""

# The rights that the manual lists.
TAP_RULES = [
    ("apps", WORKLOADS, "get,list,update"),
    ("", "namespaces", "get"),
    ("rbac.authorization.k8s.io", "roles,rolebindings", "get,create,update,delete"),
    ("", "pods,pods/log", "get,list,watch"),
]
FOLLOW_RULES = [("", "pods,serviceaccounts", "create,delete")]
RECEIVER_RULES = [("", "pods,services", "create,get,delete"), ("", "pods/portforward", "create")]


def workload(kind: str, name: str, script: str = COUNTER, **settings: object) -> Object:
    """A workload that Pod Security `restricted` accepts. `settings` go into its `spec`."""
    container = {
        "name": "app",
        "image": BUSYBOX,
        "command": ["sh", "-c", script],
        "resources": {"limits": {"cpu": "100m", "memory": "64Mi"}, "requests": {"cpu": "20m", "memory": "16Mi"}},
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
    }
    security = {"runAsNonRoot": True, "runAsUser": 1000, "seccompProfile": {"type": "RuntimeDefault"}}
    pod = {"containers": [container], "securityContext": security, "terminationGracePeriodSeconds": 15}
    template = {"metadata": {"labels": {"app": name}}, "spec": pod}
    spec = {"selector": {"matchLabels": {"app": name}}, "template": template, **settings}
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name, "labels": {"tier": "web"}}, "spec": spec}


def all_kinds() -> list[Object]:
    return [
        workload("Deployment", "recreate", strategy={"type": "Recreate"}),
        workload("Deployment", "rolling"),
        workload("StatefulSet", "db"),
        workload("DaemonSet", "probe"),
    ]


def is_ready(pod: Object) -> bool:
    conditions = pod["status"].get("conditions", [])
    return any(one["type"] == "Ready" and one["status"] == "True" for one in conditions)


def session_of(output: str) -> str:
    return output.split("Session: ")[1].split()[0]


class Background:
    """A command that runs while the test goes on."""

    def __init__(self, test: unittest.TestCase, log: Path, *command: str | Path) -> None:
        self.log = log
        with log.open("w") as file:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
        test.addCleanup(self.process.wait)
        test.addCleanup(self.process.kill)

    def output(self) -> str:
        return self.log.read_text()

    def await_output(self, text: str) -> None:
        wait_for(repr(text), lambda: self.process.poll() is not None or text in self.output())
        if text not in self.output():
            raise AssertionError(f"it has ended without {text!r}:\n{self.output()}")

    def exit_code(self) -> int:
        return self.process.wait(PATIENCE_SECONDS)


class TapTest(unittest.TestCase):
    """Each test has a namespace with Pod Security `restricted`, and a folder."""

    maxDiff = None

    def setUp(self) -> None:
        self.namespace = Namespace(self, "restricted")
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def kube(self, line: str, code: int = 0, binary: str = BINARY) -> str:
        """Runs `tailwater kube`, checks its exit code, and returns its output."""
        result = run(binary, "kube", *line.split(), "-n", self.namespace.name, check=False)
        self.assertEqual(result.returncode, code, f"{line}:\n{result.stderr}")
        return result.stdout + result.stderr

    def background(self, line: str) -> Background:
        log = Path(tempfile.mkdtemp(dir=self.folder)) / "log"
        return Background(self, log, BINARY, *line.split(), "-n", self.namespace.name)

    def deploy(self) -> None:
        self.kube(f"deploy --image {IMAGE}")

    def start(self, *workloads: Object) -> None:
        self.namespace.apply(*workloads)
        count = sum(one["spec"].get("replicas", 1) for one in workloads)
        wait_for("the pods", lambda: sum(map(is_ready, self.pods())) >= count)

    def pods(self, selector: str = "app") -> list[Object]:
        # A deleted pod is listed for a moment after its containers have ended.
        is_alive = "status.phase!=Succeeded,status.phase!=Failed"
        return self.namespace.items("pods", "--selector", selector, "--field-selector", is_alive)

    def templates(self) -> list[Object]:
        return [one["spec"] for one in self.namespace.items(WORKLOADS)]

    def user_with(self, rules: list[tuple[str, str, str]]) -> str:
        """Creates a user with only these rights. Returns the flag that acts as that user."""
        name = f"user-{len(list(self.folder.glob('user-*')))}"
        role = [
            {"apiGroups": [group], "resources": resources.split(","), "verbs": verbs.split(",")}
            for group, resources, verbs in rules
        ]
        kind = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role"}
        self.namespace.apply({**kind, "metadata": {"name": name}, "rules": role})
        self.namespace.kubectl("create", "serviceaccount", name)
        account = f"--serviceaccount={self.namespace.name}:{name}"
        self.namespace.kubectl("create", "rolebinding", name, f"--role={name}", account)

        config = json.loads(self.namespace.kubectl("config", "view", "--flatten", "--output", "json"))
        config["users"][0]["user"] = {"token": self.namespace.kubectl("create", "token", name).strip()}
        (self.folder / name).write_text(json.dumps(config))
        return f"--kubeconfig {self.folder / name}"

    def await_status(self, text: str) -> str:
        return wait_for(repr(text), lambda: output if text in (output := self.kube("status")) else None)

    def assert_no_trace(self, templates: list[Object]) -> None:
        """Asserts that the workloads are as they were, with ready pods, and that no tap has left an object."""
        self.assertEqual(self.templates(), templates)
        pods = self.pods()
        self.assertEqual(len(pods), sum(one.get("replicas", 1) for one in templates))
        for pod in pods:
            self.assertEqual([container["name"] for container in pod["spec"]["containers"]], ["app"])
            self.assertTrue(is_ready(pod), pod["metadata"]["name"])

        ours = "app.kubernetes.io/managed-by=logtap,app.kubernetes.io/name!=logtap-receiver"
        self.assertEqual(self.pods(ours), [])
        listed = self.namespace.items("pods,roles,rolebindings,serviceaccounts", "--selector", ours)
        left = [one["metadata"]["name"] for one in listed if "deletionTimestamp" not in one["metadata"]]
        self.assertEqual(left, [])

    def fetch(self) -> list[Object]:
        """Removes the receiver, and returns the entries of its capture."""
        self.kube(f"deploy --cleanup --dir {self.folder}/capture")
        return self.entries("capture")

    def entries(self, capture: str) -> list[Object]:
        file = Path(tempfile.mkdtemp(dir=self.folder)) / "entries.jsonl"
        run(BINARY, "capture", "export", self.folder / capture, "--format", "jsonl", "--out", file)
        return [json.loads(line) for line in file.read_text().splitlines()]

    def assert_whole_runs(self, entries: list[Object], count: int, from_start: bool = True) -> None:
        """Asserts that `count` runs have each line once, and that no forwarder has reported a loss."""
        self.assertEqual([entry["msg"] for entry in entries if entry["labels"]["container"] != "app"], [])
        runs = defaultdict(list)
        for entry in entries:
            run_id, number = entry["msg"].split()
            runs[run_id].append(number)

        self.assertEqual(len(runs), count)
        for numbers in runs.values():
            first = 0 if from_start else int(numbers[0])
            end = first + len(numbers) - 1
            self.assertEqual(numbers, [*map(str, range(first, end)), f"end-{end}"])
