"""The chart's cluster on MinIO, with access control, an agent and rules from ConfigMaps."""

import json
import threading
import time
import unittest
from base64 import b64encode
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from chart import install, lines_of, merged, parse_yaml, push, request, secret_of, start_minio, uninstall
from support import BINARY, NODE_ADDRESS, Namespace, Object, run, wait_for

LINES = [f"payment {number:03} failed" for number in range(100)]


def start_alertmanager(test: unittest.TestCase, alerts: list[Object]) -> str:
    """Starts a server that collects the alerts which are posted to it, and returns its URL."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            alerts.extend(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
            self.send_response_only(200)
            self.end_headers()

    server = test.enterContext(ThreadingHTTPServer((NODE_ADDRESS, 0), Handler))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    test.addCleanup(server.shutdown)
    return f"http://{NODE_ADDRESS}:{server.server_port}"


def rule_map(alert: str, labels: Object, annotations: Object) -> Object:
    rule = {"alert": alert, "expr": 'sum(count_over_time({job="shop"} |= "failed" [1h])) > 5'}
    text = json.dumps({"groups": [{"name": "shop", "interval": "2s", "rules": [rule]}]})
    metadata = {"name": alert.lower(), "labels": labels, "annotations": annotations}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"rules.yaml": text}}


class Cluster(unittest.TestCase):
    def test_cluster_with_access_control_and_rules(self) -> None:
        self.namespace = namespace = Namespace(self)
        self.address = namespace.address_of("tailwater")
        self.alerts: list[Object] = []
        bucket = start_minio(self)
        self.addCleanup(uninstall, namespace)
        self.values = merged(
            bucket.values(namespace),
            {
                "cluster": {"enabled": True},
                # The shared node has no label for its zone.
                "ingester": {"zoneLabel": "kubernetes.io/hostname"},
                "querier": {"replicas": 1, "autoscaling": {"enabled": True}},
                "auth": {"enabled": True},
                "rules": {"configMaps": {"enabled": True}, "alertmanagers": [start_alertmanager(self, self.alerts)]},
                "grafana": {"datasource": {"enabled": True}},
            },
        )
        namespace.apply(rule_map("Early", {"loki_rule": ""}, {}))

        notes = install(namespace, self.values)

        self.assertIn("get secret tailwater-credentials -o jsonpath='{.data.admin-token}'", notes)
        self.secret = secret_of(namespace)
        self.admin = self.secret["admin-token"]
        self.check_credentials()
        self.check_zones()
        self.check_rules()
        self.check_scaling_down()
        self.check_new_installation()

    def check_credentials(self) -> None:
        (source,) = parse_yaml(secret_of(self.namespace, "tailwater-datasource")["tailwater.yaml"])["datasources"]
        grafana = source["secureJsonData"]["basicAuthPassword"]
        self.assertEqual(source["url"], self.address.replace(".cluster.local", ""))

        self.assertEqual(request(f"{self.address}/loki/api/v1/labels")[0], 401)
        self.assertEqual(request(f"{self.address}/loki/api/v1/labels", self.secret["agent-token"])[0], 403)
        self.assertEqual(request(f"{self.address}/metrics", self.secret["metrics-token"])[0], 200)
        wait_for("the agent's lines", lambda: lines_of(self.address, '{workload="tailwater-ingester"}', grafana))

        # The agent's token may bring lines that are too old for an ordinary push.
        old = [str(time.time_ns() - 20 * 86400 * 10**9), "old"]
        body = json.dumps({"streams": [{"stream": {"job": "old"}, "values": [old]}]})
        headers = ["X-Tailwater-Backfill: auto", "Content-Type: application/json"]
        curl = ["curl", "--fail", "--oauth2-bearer", self.secret["agent-token"], "--data", body]
        curl += ["--header", headers[0], "--header", headers[1], f"{self.address}/loki/api/v1/push"]
        wait_for("the backfill", lambda: run(*curl, check=False).returncode == 0)

    def check_zones(self) -> None:
        def zones() -> list[str]:
            members = json.loads(request(f"{self.address}/ring?format=json", self.admin)[1])["members"]
            return [member["zone"] for member in members if "ingester" in member["name"]]

        wait_for("three ingesters", lambda: len(zones()) == 3)
        self.assertEqual(zones(), ["node"] * 3)

    def rule_names(self, tenant: str) -> list[str]:
        status, text = request(f"{self.address}/prometheus/api/v1/rules", self.admin, tenant=tenant)
        self.assertEqual(status, 200, text)
        return [rule["name"] for group in json.loads(text)["data"]["groups"] for rule in group["rules"]]

    def check_rules(self) -> None:
        self.assertEqual(wait_for("the first rules", lambda: self.rule_names("fake")), ["Early"])
        folder = {"k8s-sidecar-target-directory": "/rules/bank"}
        # kubectl keeps a file in UTF-16 as binaryData.
        bank = rule_map("Bank", {"loki_rule": "1"}, folder)
        bank["binaryData"] = {key: b64encode(text.encode("utf-16")).decode() for key, text in bank.pop("data").items()}
        lost = rule_map("Lost", {"loki_rule": "1"}, {"k8s-sidecar-target-directory": "/"})
        self.namespace.apply(bank, lost, rule_map("Unlabelled", {}, folder))
        self.namespace.kubectl("delete", "configmap", "early")

        push(self.namespace.address_of("tailwater-push"), "shop", LINES, self.admin, "bank")

        wait_for("the alert", lambda: self.alerts)
        self.assertEqual({alert["labels"]["alertname"] for alert in self.alerts}, {"Bank"})
        self.assertEqual(wait_for("the new rules", lambda: self.rule_names("bank")), ["Bank"])
        wait_for("the end of the deleted rule", lambda: not self.rule_names("fake"))

        def listing() -> str:
            options = ["--addr", self.address, "--bearer-token", self.admin, "--org-id", "fake"]
            result = run(BINARY, "rules", "list", *options, check=False)
            return result.stdout + result.stderr

        wait_for("the problem", lambda: "_lost_rules.yaml is not copied: the annotation" in listing())

    def check_scaling_down(self) -> None:
        last = self.namespace.items("pods", "--field-selector", "metadata.name=tailwater-ingester-2")[0]
        push(f"http://{last['status']['podIP']}:3100", "leaving", LINES, self.secret["agent-token"])

        install(self.namespace, self.values, {"ingester": {"replicas": 2}})
        self.namespace.kubectl("wait", "pod/tailwater-ingester-2", "--for=delete", "--timeout=180s")

        self.assertEqual(secret_of(self.namespace), self.secret)
        self.assertEqual(lines_of(self.address, '{job="leaving"}', self.secret["grafana-token"]), LINES)

    def check_new_installation(self) -> None:
        uninstall(self.namespace)
        self.namespace.kubectl("wait", "pods", "--all", "--for=delete", "--timeout=180s")
        self.assertEqual(len(self.namespace.items("persistentvolumeclaims")), 3)

        install(self.namespace, self.values, {"ingester": {"replicas": 2}, "agent": {"enabled": False}})

        self.assertEqual(secret_of(self.namespace), self.secret)
        self.assertEqual(lines_of(self.address, '{job="leaving"}', self.secret["grafana-token"]), LINES)
        self.assertEqual(lines_of(self.address, '{job="shop"}', self.admin, "bank"), LINES)
