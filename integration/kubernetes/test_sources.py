"""`stream k8s:` and `agent k8s:`, which read the logs of pods through the API server."""

import base64
import contextlib
import functools
import json
import os
import re
import select
import shlex
import signal
import socket
import socketserver
import subprocess
import tempfile
import threading
import time
import unittest
import urllib.parse
import urllib.request
from collections.abc import Callable
from pathlib import Path

from support import (
    BINARY,
    BUSYBOX,
    NODE,
    NODE_ADDRESS,
    PATIENCE_SECONDS,
    Namespace,
    Object,
    assert_same_lines,
    run,
    wait_for,
)

API_SERVER = f"https://{NODE_ADDRESS}:6443"
PKI = NODE / "pki"
ADMIN = {"client-certificate": str(PKI / "admin.crt"), "client-key": str(PKI / "admin.key")}
GAP = "may be missing"
STREAM = ("stream", "--output", "raw", "--no-multiline", "--http-listen", "127.0.0.1:0")

# Shell commands for containers. `step NAME` waits until the test has called `allow(NAME)`.
STEP = "step() { until [ -e /steps/$1 ]; do sleep 0.2; done; }"
IDLE = "trap exit TERM; sleep 3600 & wait"


def container(name: str, script: str) -> Object:
    return {"name": name, "image": BUSYBOX, "command": ["sh", "-c", script]}


def template(labels: dict[str, str], script: str, **spec: object) -> Object:
    defaults = {"containers": [container("app", script)], "terminationGracePeriodSeconds": 10}
    return {"metadata": {"labels": labels}, "spec": defaults | spec}


def pod(name: str, script: str, labels: dict[str, str] | None = None, **spec: object) -> Object:
    result = {"apiVersion": "v1", "kind": "Pod", **template(labels or {}, script, **spec)}
    result["metadata"]["name"] = name
    return result


def workload(kind: str, name: str, **spec: object) -> Object:
    version = "batch/v1" if kind.endswith("Job") else "apps/v1"
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}


def have_started(namespace: Namespace) -> bool:
    """Returns true if no status of a pod lags behind the start of a container."""
    for each in namespace.items("pods"):
        for kind in ["container", "initContainer", "ephemeralContainer"]:
            started = [status for status in each["status"].get(f"{kind}Statuses", []) if "containerID" in status]
            if len(started) < len(each["spec"].get(f"{kind}s", [])):
                return False
    return True


def login_program(status: Object) -> Object:
    """A user whose login program prints these credentials."""
    version = "client.authentication.k8s.io/v1"
    output = json.dumps({"apiVersion": version, "kind": "ExecCredential", "status": status})
    return {"exec": {"apiVersion": version, "command": "printf", "args": ["%s", output], "interactiveMode": "Never"}}


def beginning_with(prefix: str, lines: list[str]) -> list[str]:
    return [line.removeprefix(prefix) for line in lines if line.startswith(prefix)]


class Process:
    """The binary in the background, with a home and a state of its own unless `folder` is shared."""

    def __init__(self, test: unittest.TestCase, *arguments: str, folder: Path | None = None) -> None:
        self.outputs = Path(test.enterContext(tempfile.TemporaryDirectory()))
        home = folder or self.outputs
        environment = {"HOME": str(home), "PATH": os.environ["PATH"], "KUBECONFIG": os.environ["KUBECONFIG"]}

        with (self.outputs / "stdout").open("w") as stdout, (self.outputs / "stderr").open("w") as stderr:
            self.child = subprocess.Popen(
                [BINARY, *arguments], cwd=home, env=environment, stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr
            )
        test.addCleanup(self.stop, signal.SIGKILL)

    def lines(self) -> list[str]:
        """The complete lines of standard output."""
        return (self.outputs / "stdout").read_text(errors="replace").split("\n")[:-1]

    def stderr(self) -> str:
        return (self.outputs / "stderr").read_text(errors="replace")

    def notices(self, text: str) -> list[str]:
        return [notice for notice in self.stderr().splitlines() if text in notice]

    def wait_for_line(self, line: str) -> None:
        self.wait_until(f"the line {line[:80]!r}", lambda: line in self.lines())

    def wait_for_notice(self, text: str) -> None:
        self.wait_until(f"the notice {text!r}", lambda: self.notices(text))

    def wait_until(self, what: str, condition: Callable[[], object]) -> None:
        try:
            wait_for(what, condition)
        except AssertionError as error:
            error.add_note(self.stderr())
            raise

    def stop(self, how: signal.Signals = signal.SIGINT) -> int:
        self.child.send_signal(how)
        return self.child.wait(PATIENCE_SECONDS)


class Server:
    """A server on the node."""

    def __init__(self, test: unittest.TestCase) -> None:
        process = Process(test, "serve", "--http-listen", "127.0.0.1:0", "--data-dir", "data")
        self.url = wait_for("the server", lambda: re.search(r"http://127\.0\.0\.1:\d+", process.stderr()))[0]

    def streams(self) -> list[Object]:
        query = {"query": '{namespace=~".+"}', "limit": 5000, "direction": "forward", "end": time.time_ns() + 10**10}
        with urllib.request.urlopen(f"{self.url}/loki/api/v1/query_range?{urllib.parse.urlencode(query)}") as response:
            return list(json.load(response)["data"]["result"])

    def lines(self) -> list[str]:
        entries = [entry for stream in self.streams() for entry in stream["values"]]
        return [entry[1] for entry in sorted(entries, key=lambda entry: int(entry[0]))]


class Proxy(socketserver.StreamRequestHandler):
    """Connects the user `proxy` with the password `p@ss` to the API server."""

    def handle(self) -> None:
        head = b""
        while (line := self.rfile.readline()).strip():
            head += line
        if base64.b64encode(b"proxy:p@ss") not in head:
            self.wfile.write(b"HTTP/1.1 407 Proxy Authentication Required\r\n\r\n")
            return

        with socket.create_connection((NODE_ADDRESS, 6443)) as server, contextlib.suppress(ConnectionError):
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            while True:
                source = select.select([server, self.connection], [], [])[0][0]
                if not (data := source.recv(65536)):
                    return
                (self.connection if source is server else server).sendall(data)


class Case(unittest.TestCase):
    def setUp(self) -> None:
        self.namespace = Namespace(self)
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def with_steps(self, pod: Object) -> Object:
        """Gives the first container of a pod the command `step`."""
        first = pod["spec"]["containers"][0]
        first["command"][2] = f"{STEP}; {first['command'][2]}"
        first["volumeMounts"] = [{"name": "steps", "mountPath": "/steps"}]
        pod["spec"]["volumes"] = [{"name": "steps", "hostPath": {"path": str(self.folder)}}]
        return pod

    def allow(self, step: str) -> None:
        (self.folder / step).touch()

    def follow(self, *arguments: str) -> Process:
        """Starts `stream`, and waits until it has listed the pods."""
        process = Process(self, *STREAM, "--namespace", self.namespace.name, *arguments)
        process.wait_for_notice(f"in the namespace {self.namespace.name}")
        return process

    def finish(self, process: Process) -> list[str]:
        self.assertEqual(process.stop(), 0, process.stderr())
        self.assertEqual(process.notices(GAP) + process.notices("possible gap"), [])
        return process.lines()

    def complete(self, *arguments: str, code: int = 0) -> Process:
        process = Process(self, *arguments)
        self.assertEqual(process.child.wait(PATIENCE_SECONDS), code, process.stderr())
        return process

    def read(self, *arguments: str, code: int = 0) -> Process:
        return self.complete(*STREAM, "--no-follow", *arguments, code=code)

    def kubeconfig(self, user: Object, cluster: Object | None = None) -> str:
        """Writes a kubeconfig for the namespace, and returns the flag that names it."""
        cluster = {"server": API_SERVER, "certificate-authority": str(PKI / "ca.crt")} | (cluster or {})
        context = {"cluster": "node", "user": "user", "namespace": self.namespace.name}
        settings = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "contexts": [{"name": "test", "context": context}],
            "clusters": [{"name": "node", "cluster": cluster}],
            "users": [{"name": "user", "user": user}],
        }

        file = self.folder / f"kubeconfig-{time.monotonic_ns()}"
        file.write_text(json.dumps(settings))
        return f"--kubeconfig={file}"

    def account(self, name: str, *rights: str) -> str:
        """Creates an account with rights such as `get pods/log`, and returns its token."""
        self.namespace.kubectl("create", "serviceaccount", name)
        member = f"{self.namespace.name}:{name}"

        for number, right in enumerate(rights):
            verbs, resources = right.split()
            role = f"{name}-{number}"
            self.namespace.kubectl("create", "role", role, f"--verb={verbs}", f"--resource={resources}")
            self.namespace.kubectl("create", "rolebinding", role, f"--role={role}", f"--serviceaccount={member}")
        return self.namespace.kubectl("create", "token", name).strip()

    def wait_for_log(self, *arguments: str) -> None:
        command = ("kubectl", "--namespace", self.namespace.name, "logs", *arguments)
        wait_for(f"the log of {arguments}", lambda: run(*command, check=False).stdout)


class Lines(Case):
    def test_rollout_delivers_each_line_once(self) -> None:
        count = """
            trap 'echo "$HOSTNAME end $n"; exit' TERM
            n=0; while true; do echo "$HOSTNAME $((n += 1))"; sleep 0.2; done
        """
        labels = {"app": "web"}
        selector = {"matchLabels": labels}
        self.namespace.apply(
            workload("Deployment", "web", replicas=0, selector=selector, template=template(labels, count))
        )

        server = Server(self)
        arguments = (
            "agent",
            "k8s:deploy/web",
            "--namespace",
            self.namespace.name,
            "--addr",
            server.url,
            "--from-start",
        )
        agent = Process(self, *arguments, folder=self.folder)
        stream = self.follow("k8s:deploy/web")

        def pods(lines: list[str]) -> set[str]:
            return {line.split()[0] for line in lines}

        def ends(lines: list[str]) -> int:
            return sum(" end " in line for line in lines)

        self.namespace.kubectl("scale", "deployment/web", "--replicas=2")
        agent.wait_until("two pods", lambda: len(pods(server.lines())) == len(pods(stream.lines())) == 2)

        agent.stop(signal.SIGKILL)
        agent = Process(self, *arguments, folder=self.folder)
        self.wait_for_later_lines(server, agent, 2)

        # An old pod ends only after its successor has been read for a while.
        self.namespace.kubectl("patch", "deployment/web", "--patch", '{"spec": {"minReadySeconds": 2}}')
        self.namespace.kubectl("rollout", "restart", "deployment/web")
        agent.wait_until("four pods", lambda: len(pods(server.lines())) == len(pods(stream.lines())) == 4)
        self.namespace.kubectl("scale", "deployment/web", "--replicas=0")
        # The comparison names the pod whose end is missing.
        with contextlib.suppress(AssertionError):
            wait_for("four ends", lambda: ends(server.lines()) >= 4 and ends(stream.lines()) >= 4)

        self.assertEqual(agent.stop(signal.SIGTERM), 0, agent.stderr())
        self.assertEqual(stream.stop(), 0, stream.stderr())
        self.assert_whole_counts(stream, stream.lines())
        self.assert_whole_counts(agent, server.lines())

        stored = server.streams()[0]["stream"]
        expected = {"namespace": self.namespace.name, "container": "app", "service_name": "web", "node_name": "node"}
        self.assertEqual({name: stored[name] for name in expected}, expected)
        self.assertIn(stored["pod"], pods(stream.lines()))

    def assert_whole_counts(self, reader: Process, lines: list[str]) -> None:
        """Each pod counts from 1, and repeats its last number in its last line."""
        names = {line.split()[0] for line in lines}
        self.assertEqual(len(names), 4, names)
        for name in names:
            found = beginning_with(f"{name} ", lines)
            last = max(int(line.removeprefix("end ")) for line in found)
            expected = [*map(str, range(1, last + 1)), f"end {last}"]
            assert_same_lines(found, expected, f"of {name}, with these notices:\n{reader.stderr()}")

        # A busy kubelet may remove a container before it ends the response, and then omits its last
        # read. Only in that case can the reader not know that it has all lines.
        removals = "\n".join(reader.notices("the node reports: rpc error: code = NotFound"))
        uncertain = [name for name in names if name in removals]
        for notice in reader.notices(GAP):
            is_justified = "the pod was deleted" in notice and any(name in notice for name in uncertain)
            self.assertTrue(is_justified, f"a gap is reported, but no line is missing:\n{reader.stderr()}")
        if not uncertain:
            self.assertEqual(reader.notices("possible gap"), [])

    def wait_for_later_lines(self, server: Server, agent: Process, pods: int) -> None:
        now = time.time_ns()

        def current_pods() -> set[str]:
            return {stream["stream"]["pod"] for stream in server.streams() if int(stream["values"][-1][0]) > now}

        agent.wait_until("new lines of each pod", lambda: len(current_pods()) == pods)

    def test_crash_loop_shows_each_run_once(self) -> None:
        crash = """
            echo >>/steps/runs; n=$(wc -l </steps/runs)
            trap exit TERM; echo "boot $n"; step crash-$n; printf "crash $n without a newline"; exit 3
        """
        stream = self.follow("k8s:")
        self.namespace.apply(self.with_steps(pod("web", crash)))

        for number in [1, 2]:
            stream.wait_for_line(f"boot {number}")
            self.allow(f"crash-{number}")
        stream.wait_for_line("boot 3")
        stream.wait_for_notice("restarted (exit code 3), 2nd time")

        expected = ["boot 1", "crash 1 without a newline", "boot 2", "crash 2 without a newline", "boot 3"]
        self.assertEqual(self.finish(stream), expected)

        # A later reader gets the crashed run whole, whatever --tail says.
        self.assertEqual(self.read("k8s:", "--namespace", self.namespace.name, "--tail=1").lines(), expected[2:])

    def test_init_containers_and_short_jobs_are_read(self) -> None:
        stream = self.follow("k8s:", "--tail=1")
        setup = [container(name, f"seq 20 | sed 's/^/{name} /'") for name in ["first", "second"]]
        short = template({}, 'echo "job $JOB_COMPLETION_INDEX"', restartPolicy="Never")
        self.namespace.apply(
            pod("web", f"echo app; {IDLE}", initContainers=setup),
            workload("Job", "short", completions=5, parallelism=5, completionMode="Indexed", template=short),
        )

        expected = ["app", *(f"job {number}" for number in range(5))]
        expected += [f"{name} {number}" for name in ["first", "second"] for number in range(1, 21)]
        stream.wait_until("all lines", lambda: set(stream.lines()) >= set(expected))
        self.assertCountEqual(self.finish(stream), expected)

    def test_rotation_and_long_line_lose_nothing(self) -> None:
        # At a rotation the kubelet loses what it has not read, so mere padding causes it.
        fill = f"""
            seq 700 | sed 's/$/ {"." * 1000}/'
            head -c 200000 /dev/zero | tr '\\0' x; echo
            step pad; seq 200 | sed 's/^/pad {"." * 1000}/'
            step rest; seq 701 800; {IDLE}
        """
        expected = [f"{number} {'.' * 1000}" for number in range(1, 701)]
        expected += ["x" * 200_000, *map(str, range(701, 801))]

        stream = self.follow("k8s:")
        self.namespace.apply(self.with_steps(pod("web", fill)))
        stream.wait_for_line(expected[700])
        self.allow("pad")

        folder = next(Path("/var/log/pods").glob(f"{self.namespace.name}_web_*/app"))
        wait_for("the rotation", lambda: any(folder.glob("0.log.*")) and (folder / "0.log").exists())
        self.allow("rest")
        stream.wait_for_line("800")

        self.assertEqual([line for line in self.finish(stream) if not line.startswith("pad ")], expected)

    def test_kubectl_prints_the_same_lines(self) -> None:
        write = """
            seq 500 | sed 's/$/ καλημέρα κόσμε/'; echo; echo '  indented '; echo same; echo same
            echo '2020-01-01T00:00:00Z own time'; yes é | head -n 20000 | tr -d '\\n'; echo; echo last
        """
        self.namespace.apply(workload("Job", "import", template=template({}, write, restartPolicy="Never")))
        self.namespace.kubectl("wait", "job/import", "--for=condition=Complete", f"--timeout={PATIENCE_SECONDS}s")

        for flag, count in [("--since=1h", 507), ("--tail=1", 1)]:
            theirs = self.namespace.kubectl("logs", "job/import", flag).splitlines()
            self.assertEqual(len(theirs), count)
            self.assertEqual(self.read("k8s:job/import", "--namespace", self.namespace.name, flag).lines(), theirs)

    def test_container_that_never_ran_is_no_gap(self) -> None:
        no_image = {"name": "app", "image": "absent:test", "imagePullPolicy": "Never"}
        no_secret = container("app", "true") | {"envFrom": [{"secretRef": {"name": "absent"}}]}
        no_program = container("app", "") | {"command": ["absent"]}

        stream = self.follow("k8s:")
        self.namespace.apply(pod("program", "", containers=[no_program], restartPolicy="Never"))
        stream.wait_for_notice("StartError")
        self.assertEqual(stream.notices("container started"), [])

        self.namespace.apply(pod("image", "", containers=[no_image]), pod("secret", "", containers=[no_secret]))
        stream.wait_for_notice("cannot start: ErrImageNeverPull")
        stream.wait_for_notice("cannot start: CreateContainerConfigError")

        # The watch reports the marker after the deletions.
        self.namespace.kubectl("delete", "pods", "image", "secret")
        self.namespace.apply(pod("marker", f"echo marker; {IDLE}"))
        stream.wait_for_line("marker")

        self.assertEqual(self.finish(stream), ["marker"])
        for name in ["image/app", "secret/app"]:
            notices = [notice for notice in stream.notices(name) if "cannot start" not in notice]
            self.assertEqual(notices, [])


class Selection(Case):
    def assert_selects(self, arguments: str, expected: str) -> None:
        """Each container prints one word."""
        with self.subTest(arguments):
            lines = self.read(*shlex.split(arguments)).lines()
            self.assertCountEqual(lines, expected.split())

    def test_workloads_labels_and_names_select_pods(self) -> None:
        def owner(kind: str, word: str, labels: dict[str, str], operator: str, *values: str) -> Object:
            expression = {"key": "tier", "operator": operator, "values": values}
            selector = {"matchLabels": {"app": labels["app"]}, "matchExpressions": [expression]}
            return workload(kind, word, selector=selector, template=template(labels, f"echo {word}; {IDLE}"))

        def cron_job(name: str) -> Object:
            job = {"spec": {"template": template({}, f"echo {name}", restartPolicy="Never")}}
            return workload("CronJob", name, schedule="@yearly", suspend=True, jobTemplate=job)

        office = Namespace(self)
        mark = {"office": office.name}
        office.apply(pod("db-0", f"echo office; {IDLE}", mark))
        self.namespace.apply(
            owner("Deployment", "web", {"app": "web", "tier": "front"}, "NotIn", "cache"),
            owner("ReplicaSet", "web-cache", {"app": "web", "tier": "cache"}, "In", "back", "cache"),
            owner("StatefulSet", "db", {"app": "db"} | mark, "DoesNotExist"),
            owner("DaemonSet", "backup", {"app": "db", "tier": "back"}, "Exists"),
            cron_job("report"),
            cron_job("report-daily"),
        )
        self.namespace.kubectl("create", "job", "manual", "--from=cronjob/report")
        self.namespace.kubectl("create", "job", "report-daily-1", "--from=cronjob/report-daily")

        def written() -> list[str]:
            arguments = ("--namespace", self.namespace.name, "--selector=!absent", "--ignore-errors")
            return run("kubectl", "logs", *arguments, check=False).stdout.split()

        everything = "web web-cache db backup report report-daily"
        wait_for("all pods", lambda: set(written()) >= set(everything.split()))
        wait_for("the other namespace", lambda: run("kubectl", "logs", "-n", office.name, "db-0", check=False).stdout)
        for namespace in [self.namespace, office]:
            wait_for("the statuses", functools.partial(have_started, namespace))

        here = self.kubeconfig(ADMIN)
        for selection, expected in [
            ("k8s:", everything),
            ("k8s:deploy/web", "web"),
            ("k8s:rs/web-cache", "web-cache"),
            ("k8s:sts/db", "db"),
            ("k8s:ds/backup", "backup"),
            ("k8s:job/manual", "report"),
            ("k8s:cronjob/report", "report"),
            ("k8s:pod/db-0", "db"),
            ("k8s:web-*", "web web-cache"),
            ("k8s:app=web,tier!=cache", "web"),
            ("'k8s:app in (db,web),!tier'", "db"),
            (f"k8s: --namespace {office.name}", "office"),
            (f"k8s:office={office.name} --all-namespaces", "db office"),
        ]:
            self.assert_selects(f"{here} {selection}", expected)

        self.assertIn('"absent" not found', self.read(here, "k8s:deploy/absent", code=1).stderr())
        self.assertIn("400 Bad Request", self.read(here, "k8s:app=a=b", code=1).stderr())

    def test_flags_select_containers_of_all_kinds(self) -> None:
        sidecar = container("proxy", f"echo proxy; {IDLE}") | {"restartPolicy": "Always"}
        containers = [container(name, f"echo {name}; {IDLE}") for name in ["app", "cache"]]
        setup = [container("migrate", "echo migrate"), sidecar]
        self.namespace.apply(pod("web", "", containers=containers, initContainers=setup))
        wait_for("the pod", lambda: have_started(self.namespace))

        self.namespace.kubectl("debug", "web", f"--image={BUSYBOX}", "--container=debug", "--", "echo", "debug")
        for name in ["proxy", "app", "cache", "debug"]:
            self.wait_for_log("web", "--container", name)
        wait_for("the statuses", lambda: have_started(self.namespace))

        source = f"k8s: --namespace {self.namespace.name}"
        self.assert_selects(source, "app cache debug migrate proxy")
        self.assert_selects(f"{source} --no-init", "app cache debug proxy")
        self.assert_selects(f"{source} --container cache", "cache")


class Access(Case):
    def setUp(self) -> None:
        super().setUp()
        self.namespace.apply(pod("web", f"echo hello; {IDLE}"))
        self.wait_for_log("web")
        wait_for("the status", lambda: have_started(self.namespace))

    def test_missing_rights_are_named(self) -> None:
        for name, rights, source, missing in [
            ("no-list", [], "k8s:", "list pods"),
            ("no-log", ["get,list,watch pods"], "k8s:", "get pods/log"),
            ("no-workload", ["get,list,watch pods", "get pods/log"], "k8s:deploy/web", "get deployments"),
        ]:
            with self.subTest(missing):
                process = self.read(source, self.kubeconfig({"token": self.account(name, *rights)}), code=1)
                verb, resource = missing.split()
                [notice] = process.notices(f'cannot {verb} resource "{resource}"')
                self.assertIn(f"kubectl auth can-i {missing} -n {self.namespace.name}", notice)

        stream = self.follow("k8s:", self.kubeconfig({"token": self.account("no-watch", "list pods", "get pods/log")}))
        stream.wait_for_notice("listing the pods every 5 s")
        self.namespace.apply(pod("later", f"echo later; {IDLE}"))
        stream.wait_for_line("later")
        self.assertCountEqual(self.finish(stream), ["hello", "later"])

    def test_kubeconfigs_work_as_with_kubectl(self) -> None:
        token = self.account("reader", "get,list,watch pods", "get pods/log")
        (self.folder / "token").write_text(f"{token}\n")
        old = self.certificate_of_version_1()

        proxy = self.enterContext(socketserver.ThreadingTCPServer(("127.0.0.1", 0), Proxy))
        proxy.daemon_threads = True
        threading.Thread(target=proxy.serve_forever).start()
        self.addCleanup(proxy.shutdown)
        proxy_url = f"http://proxy:p%40ss@127.0.0.1:{proxy.server_address[1]}"

        # Only the proxy leads from this port to the API server.
        behind_proxy = {"server": "https://127.0.0.1:1", "proxy-url": proxy_url}
        renamed = {"server": "https://localhost:6443", "tls-server-name": "kubernetes.default.svc"}
        inline = {f"{key}-data": base64.b64encode(Path(file).read_bytes()).decode() for key, file in old.items()}
        issued = {
            "clientCertificateData": (PKI / "admin.crt").read_text(),
            "clientKeyData": (PKI / "admin.key").read_text(),
        }

        own_certificate = {"certificate-authority": str(PKI / "server.crt")}
        for name, flag in {
            "token file with a newline": self.kubeconfig({"tokenFile": "token"}),
            "certificate of version 1": self.kubeconfig(old),
            "inline certificate": self.kubeconfig(inline),
            "server's own certificate": self.kubeconfig(ADMIN, own_certificate),
            "no verification": self.kubeconfig(
                ADMIN, {"certificate-authority": None, "insecure-skip-tls-verify": True}
            ),
            "other name": self.kubeconfig(ADMIN, renamed),
            "proxy": self.kubeconfig(ADMIN, behind_proxy),
            "program with a token": self.kubeconfig(login_program({"token": token})),
            "program with a certificate": self.kubeconfig(login_program(issued)),
        }.items():
            with self.subTest(name):
                self.assertEqual(run("kubectl", flag, "logs", "web").stdout, "hello\n")
                self.assertEqual(self.read("k8s:", flag).lines(), ["hello"])

        self.complete("kube", "status", self.kubeconfig(old, own_certificate))

        for message, flag in {
            "`server` must be a URL": self.kubeconfig(ADMIN, {"server": f"{NODE_ADDRESS}:6443"}),
            "with certificate-authority": self.kubeconfig(ADMIN, {"certificate-authority": str(PKI / "admin.crt")}),
            "is not valid for the name localhost": self.kubeconfig(ADMIN, {"server": renamed["server"]}),
            "the key does not belong": self.kubeconfig(ADMIN | {"client-key": old["client-key"]}),
            "rejected the credentials": self.kubeconfig({"token": "wrong"}),
        }.items():
            with self.subTest(message):
                self.assertIn(message, self.read("k8s:", flag, code=1).stderr())

                status = run(BINARY, "kube", "status", flag, check=False)
                self.assertNotEqual(status.returncode, 0)
                self.assertIn(message, status.stderr)

    def certificate_of_version_1(self) -> dict[str, str]:
        key = self.folder / "old.key"
        certificate = self.folder / "old.crt"
        subject = "/O=system:masters/CN=old"

        request = run("openssl", "req", "-newkey", "rsa:2048", "-nodes", "-subj", subject, "-keyout", key).stdout
        authority = ("-CA", PKI / "ca.crt", "-CAkey", PKI / "ca.key")
        run("openssl", "x509", "-req", *authority, "-set_serial", "1", "-out", certificate, stdin=request)

        if "Version: 1" not in run("openssl", "x509", "-text", "-in", certificate).stdout:
            print("This OpenSSL writes no certificates of version 1, so one of version 3 is tried.")
        return {"client-certificate": str(certificate), "client-key": str(key)}
