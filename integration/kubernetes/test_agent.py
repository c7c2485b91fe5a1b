"""The source `pods:` as a DaemonSet with the least rights, against a server on the node."""

import contextlib
import json
import re
import signal
import subprocess
import tempfile
import time
import unittest
import urllib.parse
import urllib.request
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import TextIO

from support import BINARY, BUSYBOX, IMAGE, NODE_ADDRESS, Namespace, Object, assert_same_lines, run, wait_for

POD_LOGS = Path("/var/log/pods")
TRACE = "java.lang.Error: a\n\tat A.b(A.java:1)\n\tat C.d(C.java:2)"
# A burst exceeds the size at which the node rotates a log.
BURST_LINES = 600
PADDING = "x" * 2000


@dataclass
class Entry:
    time: int
    line: str
    labels: dict[str, str]


class Server:
    """A server on the node, which ends with its test."""

    def __init__(self, test: unittest.TestCase, limits: Object) -> None:
        address = f"{NODE_ADDRESS}:0"
        folder = Path(test.enterContext(tempfile.TemporaryDirectory()))
        (folder / "config.yaml").write_text(json.dumps({"limits_config": limits}))
        command = [BINARY, "serve", "--http-listen", address, "--data-dir", "data", "--config", "config.yaml"]
        log = folder / "log"
        with log.open("w") as output:
            self.process = subprocess.Popen(command, cwd=folder, stdout=output, stderr=output)
        test.addCleanup(self.process.wait)
        test.addCleanup(self.process.kill)

        self.url = wait_for("its address", lambda: re.search(rf"http://{NODE_ADDRESS}:\d+", log.read_text()))[0]
        wait_for("the server", lambda: run("busybox", "wget", "-qO-", f"{self.url}/ready", check=False).stdout)

    def entries(self, selector: str) -> list[Entry]:
        query = urllib.parse.urlencode({"query": selector, "limit": 5000, "direction": "forward"})
        with urllib.request.urlopen(f"{self.url}/loki/api/v1/query_range?{query}", timeout=60) as response:
            streams = json.load(response)["data"]["result"]
        found = [Entry(int(value[0]), value[1], stream["stream"]) for stream in streams for value in stream["values"]]
        return sorted(found, key=lambda entry: entry.time)

    def wait_for(self, selector: str, count: int) -> list[Entry]:
        wait_for(f"{count} entries of {selector}", lambda: len(self.entries(selector)) >= count)
        return self.entries(selector)


def container(name: str, script: str) -> Object:
    return {"name": name, "image": BUSYBOX, "command": ["sh", "-c", script]}


def pod(name: str, script: str, annotations: dict[str, str] | None = None) -> Object:
    spec = {"terminationGracePeriodSeconds": 0, "containers": [container("app", script)]}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "annotations": annotations}, "spec": spec}


def workload(kind: str, name: str, pod_spec: Object) -> Object:
    template = {"metadata": {"labels": {"owner": name}}, "spec": {"terminationGracePeriodSeconds": 0, **pod_spec}}
    if kind == "Job":
        return {"apiVersion": "batch/v1", "kind": kind, "metadata": {"name": name}, "spec": {"template": template}}
    spec = {"selector": {"matchLabels": {"owner": name}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


class Agent:
    """A DaemonSet that reads the pods of one namespace."""

    def __init__(self, test: unittest.TestCase, namespace: Namespace, server: Server, command: str = "agent") -> None:
        self.namespace = namespace
        self.name = command
        folder = Path(test.enterContext(tempfile.TemporaryDirectory(ignore_cleanup_errors=True)))
        self.state = folder / "state" / "agent.state"

        arguments = [command, "pods:", "-n", namespace.name, "--addr", server.url, "--state", "/state/agent.state"]
        reader: Object = {
            "name": "reader",
            "image": IMAGE,
            "args": arguments,
            "env": [{"name": "NODE_NAME", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}}],
            "resources": {"requests": {"cpu": "50m"}},
            "securityContext": {
                "runAsUser": 0,
                "runAsGroup": 65532,
                "allowPrivilegeEscalation": False,
                "readOnlyRootFilesystem": True,
                "capabilities": {"drop": ["ALL"]},
                "seccompProfile": {"type": "RuntimeDefault"},
            },
            "volumeMounts": [
                {"name": "logs", "mountPath": str(POD_LOGS), "readOnly": True},
                {"name": "state", "mountPath": "/state"},
            ],
        }
        volumes = [
            {"name": "logs", "hostPath": {"path": str(POD_LOGS)}},
            {"name": "state", "hostPath": {"path": str(self.state.parent), "type": "DirectoryOrCreate"}},
        ]
        spec = {"terminationGracePeriodSeconds": 15, "containers": [reader], "volumes": volumes}
        namespace.apply(workload("DaemonSet", self.name, spec))

    def select_node(self, selector: dict[str, str] | None) -> None:
        patch = {"spec": {"template": {"spec": {"nodeSelector": selector}}}}
        self.namespace.kubectl("patch", "daemonset", self.name, "--patch", json.dumps(patch))

    def pods(self) -> list[Object]:
        return self.namespace.items("pods", "--selector", f"owner={self.name}")

    def kill(self) -> None:
        wait_for("its status", lambda: self.pods()[0]["status"]["phase"] == "Running")
        identifier = self.pods()[0]["status"]["containerStatuses"][0]["containerID"].removeprefix("containerd://")
        run("ctr", "-n", "k8s.io", "task", "kill", "-s", "9", identifier)

    def output(self) -> str:
        text = ""
        for log in POD_LOGS.glob(f"{self.namespace.name}_{self.name}-*/reader/*.log"):
            # The kubelet deletes the logs of an earlier pod at any time.
            with contextlib.suppress(FileNotFoundError):
                text += log.read_text()
        return text

    def paths_with_positions(self) -> list[str]:
        records = [json.loads(line) for line in self.state.read_text().split("\n")[1:-1]]
        return [position["file"]["path"] for position in dict(records).values() if position and "file" in position]


def allow_watching(namespace: Namespace) -> None:
    namespace.kubectl("create", "role", "agent", "--verb", "list,watch", "--resource", "pods")
    account = f"{namespace.name}:default"
    namespace.kubectl("create", "rolebinding", "agent", "--role", "agent", "--serviceaccount", account)


def logs_of(namespace: Namespace, name: str, pattern: str = "*") -> list[Path]:
    return sorted(POD_LOGS.glob(f"{namespace.name}_{name}_*/app/{pattern}"))


def parse_time(stamp: str) -> int:
    """Parses RFC 3339 with its nanoseconds, which `datetime` drops."""
    seconds = int(datetime.fromisoformat(stamp).replace(microsecond=0).timestamp())
    fraction = re.search(r"\.(\d+)", stamp)
    return seconds * 10**9 + (int(fraction[1].ljust(9, "0")) if fraction else 0)


def recorded_entries(logs: list[TextIO]) -> list[Entry]:
    """The complete lines in the files of a run, each with the earliest time of its pieces."""
    entries = []
    times = []
    line = ""
    for log in logs:
        for record in log:
            stamp, _, tag, piece = record.removesuffix("\n").split(" ", 3)
            times.append(parse_time(stamp))
            line += piece
            if tag == "F":
                entries.append(Entry(min(times), line, {}))
                times = []
                line = ""
    return entries


def without_padding(entries: list[Entry]) -> list[str]:
    return [entry.line.replace(PADDING, "…") for entry in entries]


class AgentOnNode(unittest.TestCase):
    def setUp(self) -> None:
        self.namespace = Namespace(self)

    def test_all_kinds_of_containers(self) -> None:
        namespace = self.namespace
        server = Server(self, {})
        allow_watching(namespace)
        script = f"echo out; printf '%040000d\\n' 1; echo '{TRACE}' >&2; sleep 1000"
        # The kubelet would delete the log of the first run at the end of the second.
        second_run = "[ -e /run/again ] && echo second run && exec sleep 1000"
        crash = container("app", f"{second_run}; touch /run/again; echo first; exit 1")
        crash["volumeMounts"] = [{"name": "run", "mountPath": "/run"}]
        volumes = [{"name": "run", "emptyDir": {}}]
        shop = {"initContainers": [container("setup", "echo prepared")], "containers": [container("app", script)]}
        namespace.apply(
            workload("Deployment", "shop", shop),
            pod("quiet", "echo hidden; sleep 1000", {"tailwater/exclude": "true"}),
        )
        namespace.kubectl("wait", "--for", "condition=Ready", "pods", "--all", "--timeout", "180s")

        agent = Agent(self, namespace, server)
        job = {"restartPolicy": "OnFailure", "containers": [crash], "volumes": volumes}
        namespace.apply(workload("Job", "report", job))

        entries = server.wait_for('{workload="shop"}', 4)
        found = {entry.line: (entry.labels["container"], entry.labels["stream"]) for entry in entries}
        expected = {
            "prepared": ("setup", "stdout"),
            "out": ("app", "stdout"),
            "1".zfill(40000): ("app", "stdout"),
            TRACE: ("app", "stderr"),
        }
        self.assertEqual((found, len(entries)), (expected, 4))

        name = entries[0].labels["pod"]
        labels = {key: entries[0].labels[key] for key in ["namespace", "app", "service_name", "node_name", "host"]}
        self.assertEqual(list(labels.values()), [namespace.name, "shop", "shop", "node", "node"])
        stamp = namespace.kubectl("logs", name, "--container", "setup", "--timestamps").split()[0]
        self.assertEqual(str(entries[0].time), run("date", "--date", stamp, "+%s%N").stdout.strip())

        runs = [(entry.line, entry.labels["restart"]) for entry in server.wait_for('{workload="report"}', 2)]
        self.assertEqual(runs, [("first", "0"), ("second run", "1")])

        # The pod comes and goes while the server takes nothing.
        server.process.send_signal(signal.SIGSTOP)
        namespace.apply(pod("brief", "echo last words; sleep 1000"))
        wait_for("its position", lambda: any("_brief_" in path for path in agent.paths_with_positions()))
        wait_for("its line", lambda: any(log.stat().st_size for log in logs_of(namespace, "brief")))
        namespace.kubectl("delete", "pod", "brief")
        wait_for("the removal of its log", lambda: not logs_of(namespace, "brief"))
        server.process.send_signal(signal.SIGCONT)

        self.assertEqual([entry.line for entry in server.wait_for('{pod="brief"}', 1)], ["last words"])
        wait_for("the end of its position", lambda: all("_brief_" not in path for path in agent.paths_with_positions()))
        self.assertEqual(server.entries('{pod="quiet"}'), [])
        self.assertIn("sending to", server.wait_for('{workload="agent"}', 1)[0].line)
        self.assertNotIn(" ! ", re.sub(r".* ! server .*", "", agent.output()))

    def test_rotations_while_the_agent_runs_dies_and_is_away(self) -> None:
        namespace = self.namespace
        server = Server(self, {})
        allow_watching(namespace)
        namespace.apply(pod("writer", "printf 'line '; sleep 1000"))
        agent = Agent(self, namespace, server)
        namespace.kubectl("wait", "--for", "condition=Ready", "pod/writer", "--timeout", "180s")
        written: list[str] = []
        # Open files stay readable when the kubelet compresses or deletes them.
        logs: list[TextIO] = []

        def write_until_rotation() -> None:
            """Leaves a line unfinished, which the rotation divides."""
            rotated = logs_of(namespace, "writer", "0.log.*[0-9]")
            numbers = range(len(written), len(written) + BURST_LINES)
            written.extend(f"line {number} …" for number in numbers)
            script = f"printf '%s {PADDING}\\nline ' $(seq {numbers[0]} {numbers[-1]}) >/proc/1/fd/1"
            namespace.kubectl("exec", "writer", "--", "sh", "-c", script)
            [log] = wait_for("a rotation", lambda: set(logs_of(namespace, "writer", "0.log.*[0-9]")) - set(rotated))
            logs.append(self.enterContext(log.open()))

        def wait_for_last_line() -> None:
            server.wait_for(f'{{pod="writer"}} |= "{len(written) - 1} x"', 1)

        write_until_rotation()
        wait_for_last_line()
        write_until_rotation()
        agent.kill()
        write_until_rotation()
        wait_for_last_line()

        agent.select_node({"agents": "none"})
        wait_for("the end of the agent", lambda: not agent.pods())
        for _ in range(3):
            write_until_rotation()
        agent.select_node(None)

        wait_for_last_line()
        for log in logs_of(namespace, "writer", "0.log"):
            logs.append(self.enterContext(log.open()))
        recorded = recorded_entries(logs)
        assert_same_lines(without_padding(recorded), written, "in the files of the runtime")

        # containerd writes to both files of a rotation for a moment, so its times may have another
        # order.
        recorded.sort(key=lambda entry: entry.time)
        entries = server.entries('{pod="writer"}')
        assert_same_lines(without_padding(entries), without_padding(recorded), "on the server")
        self.assertEqual(len({json.dumps(entry.labels, sort_keys=True) for entry in entries}), 1)
        self.assertNotIn("missing", agent.output())

    def test_refusals_delay_lines_and_cause_no_loop(self) -> None:
        namespace = self.namespace
        # The server refuses each line of the agent's own log, and the agent reports that there.
        server = Server(self, {"max_line_size": 20})
        namespace.apply(pod("web-0", "echo short; sleep 1000"))
        agent = Agent(self, namespace, server)

        [entry] = server.wait_for('{pod="web-0"}', 1)
        self.assertEqual((entry.line, entry.labels["app"], entry.labels.get("workload")), ("short", "web", None))
        wait_for("the refusal of its own log", lambda: "rejected" in agent.output())
        self.assertIn("kubectl auth can-i list pods", agent.output())
        self.assertIn("with the labels of their path", agent.output())

        # `stream` prints each line into its own log.
        allow_watching(namespace)
        printer = Agent(self, namespace, server, "stream")
        wait_for("the printed line", lambda: "short" in printer.output())
        time.sleep(5)
        self.assertEqual(printer.output().count(" short"), 1)
        self.assertLess(agent.output().count("\n"), 40)
