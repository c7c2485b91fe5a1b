"""The chart in the hands of an operator of two tenants, with an agent and the real Alertmanager."""

import json
import socket
import subprocess
import tempfile
import threading
import time
import unittest
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import chart
from support import BINARY, NODE_ADDRESS, Namespace, Object, assert_same_lines, run, wait_for
from test_chart import deployment

TENANTS = ["bank", "shop"]
COUNTER = '{workload="counter"}'
HISTORY = [f"old {number:03}" for number in range(100)]
RULE = {"alert": "Failed", "expr": 'sum by (tenant) (count_over_time({job="pay"} | logfmt [1h])) > 0'}


def start_channels(test: unittest.TestCase, pages: list[str]) -> str:
    """Starts webhooks that note each alert as `PATH STATUS OWNER`, and returns their URL."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            alerts = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["alerts"]
            pages.extend(f"{self.path} {alert['status']} {alert['labels'].get('owner')}" for alert in alerts)
            self.send_response_only(200)
            self.end_headers()

    server = test.enterContext(ThreadingHTTPServer((NODE_ADDRESS, 0), Handler))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    test.addCleanup(server.shutdown)
    return f"http://{NODE_ADDRESS}:{server.server_port}"


def start_alertmanager(test: unittest.TestCase, webhook: str) -> str:
    folder = Path(test.enterContext(tempfile.TemporaryDirectory()))
    route = {"receiver": "all", "group_by": ["..."], "group_wait": "0s", "group_interval": "1s"}
    receiver = {"name": "all", "webhook_configs": [{"url": webhook}]}
    (folder / "config.yaml").write_text(json.dumps({"route": route, "receivers": [receiver]}))
    with socket.create_server((NODE_ADDRESS, 0)) as listener:
        address = f"{NODE_ADDRESS}:{listener.getsockname()[1]}"

    flags = ["--config.file=config.yaml", "--storage.path=data", "--cluster.listen-address="]
    command = ["prometheus-alertmanager", *flags, f"--web.listen-address={address}"]
    process = subprocess.Popen(command, cwd=folder, stderr=subprocess.DEVNULL)
    test.addCleanup(process.wait)
    test.addCleanup(process.kill)
    return f"http://{address}"


class Operator:
    """Maintains a release. After each step, no line may be lost, and nobody be paged again."""

    def __init__(self, test: unittest.TestCase, bucket: chart.Bucket | None) -> None:
        self.test = test
        self.namespace = Namespace(test)
        self.address = self.namespace.address_of("tailwater")
        self.pages: list[str] = []
        test.addCleanup(chart.uninstall, self.namespace)

        channels = start_channels(test, self.pages)
        receivers = [{"name": name, "webhook_url": f"{channels}/{name}", "match": {"tenant": name}} for name in TENANTS]
        self.values: Object = {
            "tenant": "shop",
            "auth": {"enabled": True},
            "server": {"persistence": {"size": "10Gi"}},
            "rules": {"alertmanagers": [start_alertmanager(test, f"{channels}/alertmanager")]},
            "config": {"ruler": {"receivers": receivers}},
        }
        if bucket:
            self.values |= bucket.values(self.namespace) | {"cluster": {"enabled": True}}

    @property
    def admin(self) -> str:
        return chart.secret_of(self.namespace)["admin-token"]

    def install_over(self, old_chart: Path, old_image: str) -> None:
        self.namespace.apply(deployment("counter", "i=10000; while :; do echo $i; i=$((i + 1)); sleep 0.5; done"))
        chart.helm(self.namespace, self.values, {"image": {"tag": old_image.partition(":")[2]}}, chart=old_chart)
        self.check_lines()
        self.upgrade()
        self.check_lines()

    def upgrade(self, *values: Object) -> None:
        self.values = chart.merged(self.values, *values)
        chart.install(self.namespace, self.values)

    def import_history(self) -> None:
        chart.push(self.address, "old", HISTORY, self.admin, "source", time.time_ns() - 600 * 10**9)
        source = ["--source", self.address, "--source-bearer-token", self.admin, "--source-org-id", "source"]
        destination = ["--addr", self.address, "--bearer-token", self.admin, "--org-id", "bank"]
        with tempfile.TemporaryDirectory() as state:
            run("env", f"XDG_STATE_HOME={state}", BINARY, "import", *source, *destination, "--since", "1h")

    def begin_incidents(self) -> None:
        for tenant in TENANTS:
            group = {"name": "pay", "interval": "5s", "rules": [RULE | {"labels": {"owner": tenant}}]}
            status, text = chart.request(f"{self.address}/loki/api/v1/rules/pay", self.admin, group, tenant)
            self.test.assertEqual(status, 202, text)

        # Each line names the other tenant.
        for tenant, other in zip(TENANTS, reversed(TENANTS), strict=True):
            chart.push(self.address, "pay", [f"tenant={other} failed"], self.admin, tenant)
        wait_for("the pages", lambda: len(self.pages) >= 2 * len(TENANTS))
        self.check("alert")

    def replace_secrets(self, *keys: str) -> None:
        old = chart.secret_of(self.namespace)
        patch = json.dumps({"data": dict.fromkeys(keys)})
        self.namespace.kubectl("patch", "secret", "tailwater-credentials", "--patch", patch)
        self.upgrade()

        self.test.assertFalse({old[key] for key in keys} & set(chart.secret_of(self.namespace).values()))
        self.check(f"replace {', '.join(keys)}")

    def roll_back(self, *,  check: bool = True) -> int:
        command = ["helm", "rollback", chart.RELEASE,  "--namespace", self.namespace.name]
        return run(*command, check=check).returncode

    def enlarge_volume(self) -> None:
        self.request_volume("80Gi")
        self.namespace.kubectl("delete", "statefulset", "tailwater", "--cascade=orphan")
        self.upgrade({"server": {"persistence": {"size": "80Gi"}}})

        self.test.assertNotEqual(self.roll_back(check=False), 0)
        self.namespace.kubectl("delete", "pod", "tailwater-0")
        self.check("enlarge the volume, and fail to roll back")
        self.test.assertRegex(chart.request(f"{self.address}/config", self.admin)[1], r"max_bytes: \W?56GB")

        # The volumes of the node have 100Gi.
        self.request_volume("500Gi")
        refusal = chart.helm(self.namespace, self.values, {"server": {"persistence": {"size": "500Gi"}}}, check=False)
        self.test.assertIn("has not grown beyond 100Gi", refusal.stderr)
        self.upgrade()

    def request_volume(self, size: str) -> None:
        patch = json.dumps({"spec": {"resources": {"requests": {"storage": size}}}})
        self.namespace.kubectl("patch", "pvc", "data-tailwater-0", "--patch", patch)

    def check_lines(self) -> None:
        chart.wait_for_rollouts(self.namespace, f"app.kubernetes.io/instance={chart.RELEASE}")
        admin = self.admin
        wait_for("a valid token", lambda: chart.lines_of(self.address, COUNTER, admin, "shop"))

        next_line = str(int(self.namespace.kubectl("logs", "deployment/counter", "--tail=1")) + 2)
        lines = wait_for(
            "newer lines",
            lambda: found if next_line in (found := chart.lines_of(self.address, COUNTER, admin, "shop")) else [],
        )
        assert_same_lines(lines, [str(10000 + number) for number in range(len(lines))], "of the counter")

    def check(self, step: str) -> None:
        self.check_lines()
        history = wait_for("the history", lambda: chart.lines_of(self.address, '{job="old"}', self.admin, "bank"))
        self.test.assertEqual(history, HISTORY, step)

        expected = [f"/{channel} firing {tenant}" for tenant in TENANTS for channel in (tenant, "alertmanager")]
        self.test.assertEqual(sorted(self.pages), sorted(expected), step)
        print(f"passed: {step}", flush=True)
