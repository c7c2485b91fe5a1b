"""The plain manifests: they start, and they say the same as the chart."""

import secrets
import unittest
from typing import Any

from chart import (
    SMALL,
    as_stored,
    lines_of,
    objects_of,
    parse_yaml,
    push,
    render,
    start_minio,
    wait_for_rollouts,
    wait_for_services,
)
from support import IMAGE, TOP, Namespace, Object, run, wait_for

LINES = [f'{number:03}\t"ü" 日本語 \\n' for number in range(200)]
LABELS = "app.kubernetes.io/name=tailwater"

# The values that leave out what the manifests do not have.
SINGLE: Object = {"agent": {"enabled": False}}
CLUSTER: Object = {
    **SINGLE,
    "cluster": {"enabled": True},
    "storage": {"url": "s3://logs"},
    "ingester": {"zoneLabel": ""},
    "querier": {"autoscaling": {"enabled": False}},
}

# Keys that only Helm or the API server set, and those that name the ConfigMap and the secrets.
OWN_KEYS = {
    "app.kubernetes.io/instance",
    "checksum/cluster-secret",
    "checksum/config",
    "kubectl.kubernetes.io/default-container",
    "clusterIPs",
    "configMap",
    "envFrom",
}


def kustomize(name: str, namespace: Namespace) -> list[Object]:
    objects = objects_of(run("kubectl", "kustomize", TOP / "packaging/kubernetes" / name).stdout)
    for item in objects:
        item["metadata"]["namespace"] = namespace.name
    return objects


def comparable(value: Any) -> Any:
    if isinstance(value, list):
        return [comparable(item) for item in value if "secretKeyRef" not in str(item) or "image" in item]
    if not isinstance(value, dict):
        return value
    if "clusterIP" in value:
        value = {**value, "clusterIP": value["clusterIP"] == "None"}
    return {key: comparable(inner) for key, inner in value.items() if key not in OWN_KEYS}


class Manifests(unittest.TestCase):
    maxDiff = None

    def test_manifests_are_in_step_with_the_chart(self) -> None:
        namespace = Namespace(self)
        for name, values in [("single", SINGLE), ("cluster", CLUSTER)]:
            with self.subTest(name):
                plain = as_stored(namespace, kustomize(name, namespace))
                chart = as_stored(namespace, list(render(values, namespace=namespace.name).values()))

                # The manifests take the bucket and the cluster's secret from a secret of the user.
                chart.pop("Secret/tailwater-credentials", None)
                expected = parse_yaml(chart.pop("ConfigMap/tailwater")["data"]["tailwater.yaml"])
                chart = {key: item for key, item in chart.items() if not key.startswith("ConfigMap/")}
                if name == "cluster":
                    del expected["storage"]
                (config_map,) = [plain.pop(key) for key in list(plain) if key.startswith("ConfigMap/")]
                self.assertEqual(parse_yaml(config_map["data"]["tailwater.yaml"]), expected)

                # The policy of a StatefulSet cannot be changed once it exists.
                if name == "single":
                    chart["StatefulSet/tailwater"]["spec"]["podManagementPolicy"] = "OrderedReady"

                self.assertEqual(set(plain), set(chart))
                for key, item in plain.items():
                    self.assertEqual(comparable(item.get("spec")), comparable(chart[key].get("spec")), key)

    def start(self, name: str, namespace: Namespace) -> None:
        """Applies the manifests with the changes that the one node needs."""
        objects = kustomize(name, namespace)
        for item in objects:
            if item["kind"] in ("StatefulSet", "Deployment"):
                item["spec"].pop("minReadySeconds", None)
                pod = item["spec"]["template"]["spec"]
                pod.pop("affinity", None)
                pod["containers"][0].update(image=IMAGE, resources=SMALL)

        namespace.apply(*objects)
        wait_for_rollouts(namespace, LABELS)
        wait_for_services(namespace)

    def test_single_server_keeps_its_lines(self) -> None:
        namespace = Namespace(self, "restricted")
        address = namespace.address_of("tailwater")
        self.start("single", namespace)

        push(address, "single", LINES)
        namespace.kubectl("delete", "pod", "tailwater-0")

        self.assertEqual(wait_for("the new pod", lambda: lines_of(address, '{job="single"}')), LINES)

    def test_cluster_flushes_when_its_ingesters_end(self) -> None:
        namespace = Namespace(self, "restricted")
        address = namespace.address_of("tailwater")
        bucket = start_minio(self)
        settings = {"TAILWATER_STORAGE_URL": bucket.url, "TAILWATER_CLUSTER_SECRET": secrets.token_hex(32)}
        secret = {"metadata": {"name": "tailwater"}, "stringData": {**bucket.environment, **settings}}
        namespace.apply({"apiVersion": "v1", "kind": "Secret", **secret})
        self.start("cluster", namespace)

        push(namespace.address_of("tailwater-push"), "cluster", LINES)
        self.assertEqual(lines_of(address, '{job="cluster"}'), LINES)

        namespace.kubectl("delete", "statefulset", "tailwater-ingester", "--cascade=foreground")
        self.assertEqual(wait_for("the blocks", lambda: lines_of(address, '{job="cluster"}')), LINES)
