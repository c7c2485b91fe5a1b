"""The scenarios of the script `proof`. proof_judge.py says what each step must meet."""

import json
import os
import secrets
import shutil
import tempfile
import unittest
from pathlib import Path

import chart
from proof_judge import Judge
from proof_maintenance import Operator
from support import IMAGE, TOP, Namespace, Object, wait_for

RELEASE = Path(os.environ["TAILWATER_TEST_RELEASE"])
RELEASE_IMAGE = os.environ["TAILWATER_TEST_RELEASE_IMAGE"]

# The seconds that a line may wait for its acknowledgement. An agent's backoff reaches 10.
WITHOUT_OUTAGE = 10
WITH_OUTAGE = 60

# The requests of the manifests and the chart exceed a node of two cores.
RESOURCES = {"requests": {"cpu": "50m", "memory": "128Mi"}}
# The manifests wait a minute, which is meant for far longer logs.
MIN_READY_SECONDS = 5

# The agent of the chart has tests of its own, and needs a privileged namespace.
WITHOUT_AGENT: Object = {"agent": {"enabled": False}}
# After this change, the lines of each step are partly in blocks and partly in logs.
CHANGED_VALUES: Object = {"retention": "30d", "config": {"ingester": {"max_block_age": "20s"}}}

# The service of each sender. Queriers forward the pushes that they get.
SINGLE_SENDERS = ["tailwater"] * 4
CLUSTER_SENDERS = ["tailwater-push"] * 3 + ["tailwater"]


def patch_for_one_node(kind: str) -> Object:
    """Returns a patch of Kustomize that fits all workloads of a kind on one small node."""
    container = {"name": "tailwater", "resources": RESOURCES}
    spec: Object = {"template": {"spec": {"affinity": None, "containers": [container]}}}
    if kind == "StatefulSet":
        spec["minReadySeconds"] = MIN_READY_SECONDS

    patch = {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": "any"}, "spec": spec}
    return {"target": {"kind": kind}, "patch": json.dumps(patch)}


def apply_manifests(namespace: Namespace, manifests: Path, image: str) -> None:
    kustomization = {
        "namespace": namespace.name,
        "resources": ["base"],
        "images": [{"name": "tailwater", "newTag": image.removeprefix("tailwater:")}],
        "patches": [patch_for_one_node("StatefulSet"), patch_for_one_node("Deployment")],
    }
    with tempfile.TemporaryDirectory() as overlay:
        shutil.copytree(manifests, Path(overlay, "base"))
        Path(overlay, "kustomization.yaml").write_text(json.dumps(kustomization))
        namespace.kubectl("apply", "--kustomize", overlay)

    pods = wait_until_settled(namespace)
    images = {container["image"] for pod in pods for container in pod["spec"]["containers"]}
    assert images == {image}, images


def is_rolled_out(workload: Object) -> bool:
    status = workload.get("status", {})
    counts = {status.get(count, 0) for count in ("replicas", "updatedReplicas", "availableReplicas")}
    is_seen = status.get("observedGeneration") == workload["metadata"]["generation"]
    return is_seen and counts == {workload["spec"]["replicas"]}


def is_serving(pod: Object) -> bool:
    conditions = {condition["type"]: condition["status"] for condition in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


def wait_until_settled(namespace: Namespace) -> list[Object]:
    """Returns the pods once all are current and ready, and those that they replace are gone."""

    def settled_pods() -> list[Object] | None:
        items = namespace.items("statefulsets,deployments,pods")
        pods = [item for item in items if item["kind"] == "Pod"]
        workloads = [item for item in items if item["kind"] != "Pod"]

        has_all_pods = len(pods) == sum(workload["spec"]["replicas"] for workload in workloads)
        return pods if has_all_pods and all(map(is_rolled_out, workloads)) and all(map(is_serving, pods)) else None

    return wait_for(f"the rollout in {namespace.name}", settled_pods)


class Proof(unittest.TestCase):
    def setUp(self) -> None:
        self.namespace = Namespace(self, pod_security="restricted")

    def pods_of(self, component: str) -> list[Object]:
        return self.namespace.items("pods", "--selector", f"app.kubernetes.io/component={component}")

    def oldest_querier(self) -> Object:
        """Returns the querier that most likely has the tails."""
        return min(self.pods_of("querier"), key=lambda pod: str(pod["metadata"]["creationTimestamp"]))

    def delete(self, pods: list[Object], *flags: str) -> None:
        self.namespace.kubectl("delete", "pods", *(pod["metadata"]["name"] for pod in pods), *flags)
        wait_until_settled(self.namespace)

    def delete_by_force(self, judge: Judge, pods: list[Object]) -> None:
        """Deletes pods without a grace period, so their successors may start before they end."""
        for pod in pods:
            judge.expect_kill(pod)
        self.delete(pods, "--force", "--grace-period", "0")

    def install_chart(self, *values: Object) -> list[Object]:
        resources = {component: {"resources": RESOURCES} for component in ("server", "ingester", "querier")}
        chart.helm(self.namespace, resources, *values)
        return wait_until_settled(self.namespace)

    def change_values(self, values: Object) -> None:
        for pod in self.install_chart(values, CHANGED_VALUES):
            _, config = chart.request(f"http://{pod['status']['podIP']}:3100/config")
            self.assertIn("max_block_age: 20s", config, pod["metadata"]["name"])

    def scale(self, values: Object, component: str, replicas: int) -> None:
        self.install_chart(values, {component: {"replicas": replicas}})
        self.assertEqual(len(self.pods_of(component)), replicas)

    def reinstall_chart(self, values: Object) -> None:
        chart.uninstall(self.namespace)
        wait_for("the end of all pods", lambda: not self.namespace.items("pods"))
        self.install_chart(values)

    def upgrade_manifests(self, folder: str, senders: list[str], longest_wait: float) -> None:
        judge = Judge(self, self.namespace, senders)

        with judge.step("install the last release", WITHOUT_OUTAGE):
            apply_manifests(self.namespace, RELEASE / "packaging/kubernetes" / folder, RELEASE_IMAGE)
        with judge.step("upgrade", longest_wait):
            apply_manifests(self.namespace, TOP / "packaging/kubernetes" / folder, IMAGE)

        judge.finish(WITHOUT_OUTAGE)

    def test_manifests_single(self) -> None:
        self.upgrade_manifests("single", SINGLE_SENDERS, WITH_OUTAGE)

    def test_manifests_cluster(self) -> None:
        bucket = chart.start_minio(self)
        required = {"TAILWATER_STORAGE_URL": bucket.url, "TAILWATER_CLUSTER_SECRET": secrets.token_hex(32)}
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "tailwater"}}
        self.namespace.apply({**secret, "stringData": bucket.environment | required})

        self.upgrade_manifests("cluster", CLUSTER_SENDERS, WITHOUT_OUTAGE)

    def test_chart_single(self) -> None:
        self.addCleanup(chart.uninstall, self.namespace)
        judge = Judge(self, self.namespace, SINGLE_SENDERS)

        with judge.step("install", WITHOUT_OUTAGE):
            self.install_chart(WITHOUT_AGENT)
        with judge.step("change values", WITH_OUTAGE):
            self.change_values(WITHOUT_AGENT)
        with judge.step("uninstall and install", WITH_OUTAGE):
            self.reinstall_chart(chart.merged(WITHOUT_AGENT, CHANGED_VALUES))

        judge.finish(WITHOUT_OUTAGE)

    def test_chart_cluster(self) -> None:
        bucket = chart.start_minio(self)
        values = chart.merged(WITHOUT_AGENT, bucket.values(self.namespace), {"cluster": {"enabled": True}})
        self.addCleanup(chart.uninstall, self.namespace)
        judge = Judge(self, self.namespace, CLUSTER_SENDERS)

        with judge.step("install", WITHOUT_OUTAGE):
            self.install_chart(values)
        with judge.step("change values", WITHOUT_OUTAGE):
            self.change_values(values)
        values = chart.merged(values, CHANGED_VALUES)

        with judge.step("scale ingesters from 3 to 5", WITHOUT_OUTAGE):
            self.scale(values, "ingester", 5)
        # Senders keep their connections. This moves them to the ingesters that leave next.
        with judge.step("delete the first 3 ingesters", WITHOUT_OUTAGE):
            self.delete(self.pods_of("ingester")[:3])
        with judge.step("scale ingesters from 5 to 3", WITHOUT_OUTAGE):
            self.scale(values, "ingester", 3)
        with judge.step("scale queriers from 2 to 4", WITHOUT_OUTAGE):
            self.scale(values, "querier", 4)
        with judge.step("scale queriers from 4 to 1", WITHOUT_OUTAGE):
            self.scale(values, "querier", 1)
        with judge.step("scale queriers from 1 to 2", WITHOUT_OUTAGE):
            self.scale(values, "querier", 2)

        with judge.step("delete an ingester and a querier", WITHOUT_OUTAGE):
            self.delete([self.pods_of("ingester")[0], self.oldest_querier()])
        with judge.step("delete one of each by force", WITHOUT_OUTAGE):
            self.delete_by_force(judge, [self.pods_of("ingester")[1], self.oldest_querier()])
        with judge.step("delete all pods", WITH_OUTAGE):
            self.delete(self.namespace.items("pods"))
        with judge.step("delete all pods by force", WITH_OUTAGE):
            self.delete_by_force(judge, self.namespace.items("pods"))

        with judge.step("uninstall and install", WITH_OUTAGE):
            self.reinstall_chart(values)

        judge.finish(WITHOUT_OUTAGE)

    def maintain(self, bucket: chart.Bucket | None) -> Operator:
        operator = Operator(self, bucket)
        operator.install_over(RELEASE / "packaging/helm/tailwater", RELEASE_IMAGE)
        operator.import_history()
        operator.begin_incidents()
        operator.replace_secrets("admin-token", "agent-token", "grafana-token", "metrics-token")

        operator.roll_back()
        operator.check("roll back")
        operator.upgrade(CHANGED_VALUES)
        operator.check("upgrade again")
        return operator

    def test_maintenance_single(self) -> None:
        self.maintain(None).enlarge_volume()

    def test_maintenance_cluster(self) -> None:
        self.maintain(chart.start_minio(self)).replace_secrets("cluster-secret")
