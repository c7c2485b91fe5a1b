"""A recording rule and an alert for each tenant, with Prometheus and a webhook that get their results."""

import asyncio
import json
import subprocess
import threading
import time
from collections import defaultdict
from contextlib import ExitStack
from datetime import datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from benchmarks.common.pushes import NANOS
from benchmarks.common.servers import LOOPBACK

from .checker import ALERT_WINDOW, TURN, Notification, Point, judge_alerts, judge_samples
from .ledger import Ledger
from .members import QUERIER, Cluster, StuckError, request
from .queries import counts_of
from .selections import Selection

RECORD = "soak:lines"


def group_of(tenant: str) -> dict[str, object]:
    turn = f"{TURN // NANOS}s"
    lines = Selection().query
    rules = [
        {"record": RECORD, "expr": f"sum(count_over_time({lines}[{turn}]))"},
        {"alert": "Lines", "expr": f"sum by (pod) (count_over_time({lines}[{ALERT_WINDOW // NANOS}s])) > 0"},
    ]
    return {"name": "soak", "interval": turn, "query_offset": turn, "labels": {"owner": tenant}, "rules": rules}


async def wait_for_complete_turn(cluster: Cluster, tenant: str) -> None:
    """Needs all queriers to be up."""
    port = cluster.of_role(QUERIER)[0].port
    deadline = time.monotonic() + cluster.patience
    while True:
        response = await request(port, "/prometheus/api/v1/rules", tenant=tenant)
        if response.text.count('"health":"ok"') >= 2:
            return
        if time.monotonic() > deadline:
            raise StuckError(f"the rules of {tenant} have no complete turn: {response}")
        await asyncio.sleep(1)


class Rules:
    def __init__(self, stack: ExitStack, cluster: Cluster, prometheus: str, folder: Path) -> None:
        self._cluster = cluster
        self._report = cluster.report
        self._notifications: defaultdict[str, list[Notification]] = defaultdict(list)
        self._prometheus_port = next(cluster.ports)
        self._webhook_port = next(cluster.ports)
        self._start_prometheus(stack, prometheus, folder)
        self._start_webhook(stack)

    def settings(self) -> dict[str, object]:
        return {
            "ruler.receivers": [{"name": "soak", "webhook_url": f"http://{LOOPBACK}:{self._webhook_port}/"}],
            "ruler.remote_write.enabled": True,
            "ruler.remote_write.clients.soak.url": f"http://{LOOPBACK}:{self._prometheus_port}/api/v1/write",
        }

    async def create(self, tenant: str) -> None:
        """Stores the rules, and waits for their first turn."""
        port = self._cluster.of_role(QUERIER)[0].port
        response = await request(port, "/loki/api/v1/rules/soak", tenant=tenant, body=group_of(tenant), timeout=60)
        if response.status != 202:
            raise StuckError(f"the rules of {tenant} are not stored: {response}")
        await wait_for_complete_turn(self._cluster, tenant)

    async def finish(self, ledger: Ledger) -> None:
        """Waits for the results of all lines, and judges them."""
        deadline = time.monotonic() + self._cluster.patience
        notifications = self._notifications[ledger.tenant]
        while judge_alerts(ledger, list(notifications)).faults and time.monotonic() < deadline:
            await asyncio.sleep(TURN / NANOS)
        self._report.counts["alerts: streams"] += len({notification.stream for notification in notifications})
        self._report.add("alerts", f"the alert of {ledger.tenant}", judge_alerts(ledger, list(notifications)))

        while True:
            samples = await self._samples(ledger)
            verdict = judge_samples(ledger, samples)
            if not verdict.faults or time.monotonic() > deadline:
                break
            await asyncio.sleep(TURN / NANOS)
        self._report.counts["recording rules: samples"] += len(samples)
        self._report.add("recording rules", f"the recording rule of {ledger.tenant}", verdict)

    async def _samples(self, ledger: Ledger) -> dict[Point, float]:
        seconds = (time.time_ns() - ledger.timestamp(0)) // NANOS + 3600
        query = f'{RECORD}{{owner="{ledger.tenant}"}}[{seconds}s]'
        response = await request(self._prometheus_port, "/api/v1/query", {"query": query}, timeout=60)
        if response.status != 200:
            raise StuckError(f"Prometheus answers {response}")
        return counts_of(json.loads(response.text))

    def _start_prometheus(self, stack: ExitStack, program: str, folder: Path) -> None:
        command = [program, "--config.file=/dev/null", f"--storage.tsdb.path={folder / 'prometheus'}"]
        command += [f"--web.listen-address={LOOPBACK}:{self._prometheus_port}", "--web.enable-remote-write-receiver"]
        with (folder / "prometheus.log").open("wb") as log:
            process = stack.enter_context(subprocess.Popen(command, stdout=log, stderr=log))
        stack.callback(process.kill)

    def _start_webhook(self, stack: ExitStack) -> None:
        receive = self._receive

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                length = int(self.headers["Content-Length"])
                body = self.rfile.read(length)
                # The sender may have been killed within its request.
                if len(body) == length:
                    receive(self.headers["X-Scope-OrgID"], body)
                    self.send_response_only(204)
                    self.end_headers()

        server = stack.enter_context(ThreadingHTTPServer((LOOPBACK, self._webhook_port), Handler))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        stack.callback(server.shutdown)

    def _receive(self, tenant: str, body: bytes) -> None:
        for alert in json.loads(body)["alerts"]:
            stream = alert["labels"].get("pod")
            if stream is None:
                self._report.fail(f"a rule of {tenant} has sent {alert['labels']}: {alert['annotations']}")
                continue

            resolved_at = None
            if alert["status"] == "resolved":
                resolved_at = round(datetime.fromisoformat(alert["endsAt"]).timestamp() * 1000) * (NANOS // 1000)
            self._notifications[tenant].append(Notification(stream, resolved_at))
            self._report.note(
                f"the alert of {tenant} for {stream} is {alert['status']}: {alert['startsAt']} to {alert['endsAt']}"
            )
