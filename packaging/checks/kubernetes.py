"""The manifests, without a cluster.

kubectl renders and decodes them. Docker then runs each pod with the image, arguments, environment,
volumes and restrictions of its manifest. A name server resolves the services by their selectors.
"""

import json
import os
import re
import socket
import struct
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .common import (
    TARGET,
    TOP,
    Failure,
    Setup,
    background,
    expect,
    expect_stored,
    get,
    push_tail_query,
    report,
    run,
    wait_for,
)

KUBECTL = os.environ.get("TAILWATER_TEST_KUBECTL", "kubectl")
S3_SERVER = os.environ.get("TAILWATER_TEST_S3_SERVER", str(TARGET / "debug/s3-server"))
# A bridge in the network namespace of the check.
NETWORK = "10.99.0"
GATEWAY = f"{NETWORK}.1"

Object = dict[str, Any]


def is_subset(part: Any, whole: Any) -> bool:
    if isinstance(part, dict):
        return all(key in whole and is_subset(value, whole[key]) for key, value in part.items())
    if isinstance(part, list):
        return len(part) == len(whole) and all(map(is_subset, part, whole))
    return bool(part == whole)


def render(name: str) -> list[Object]:
    objects = []
    for document in run(KUBECTL, "kustomize", TOP / "packaging/kubernetes" / name).split("\n---\n"):
        local = ["--local", "--filename", "-", "--output", "json"]
        found = json.loads(run(KUBECTL, "annotate", *local, "checked=yes", stdin=document))
        del found["metadata"]["annotations"]
        objects.append(found)
        # These commands decode an object into its type, which drops unknown fields.
        if found["kind"] == "Service":
            change = ["selector", ",".join(map("=".join, found["spec"]["selector"].items()))]
        elif found["kind"] in ("Deployment", "StatefulSet"):
            change = ["serviceaccount", "tailwater"]
        else:
            continue
        decoded = json.loads(run(KUBECTL, "set", *change, *local, stdin=document))
        expect(is_subset(found, decoded), f"{name}: Kubernetes does not know a field of\n{document}")
    return objects


@dataclass
class Pod:
    name: str
    address: str
    owner: Object

    @property
    def spec(self) -> Object:
        return dict(self.owner["spec"]["template"]["spec"])

    @property
    def container(self) -> Object:
        (container,) = self.spec["containers"]
        return dict(container)

    @property
    def client(self) -> list[str]:
        return ["docker", "exec", "--interactive", self.name, "tailwater"]

    def matches(self, selector: Object) -> bool:
        return is_subset(selector, self.owner["spec"]["template"]["metadata"]["labels"])

    def port(self, name: str) -> int:
        return int({port["name"]: port["containerPort"] for port in self.container["ports"]}[name])

    def passes_probes(self) -> bool:
        for probe in [value for key, value in self.container.items() if key.endswith("Probe")]:
            if "httpGet" in probe:
                get(f"http://{self.address}:{self.port(probe['httpGet']['port'])}{probe['httpGet']['path']}")
            else:
                socket.create_connection((self.address, self.port(probe["tcpSocket"]["port"])), 5).close()
        return True

    def metric(self, name: str) -> float | None:
        found = re.search(rf"^{name} (.*)", get(f"http://{self.address}:{self.port('http')}/metrics"), re.MULTILINE)
        return float(found[1]) if found else None

    def log(self) -> str:
        return run("sh", "-c", 'docker logs "$0" 2>&1', self.name, check=False)

    def environment(self, secrets: dict[str, dict[str, str]]) -> dict[str, str]:
        variables = {}
        for source in [source["secretRef"] for source in self.container["envFrom"]]:
            variables.update(secrets.get(source["name"], {}) if source.get("optional") else secrets[source["name"]])
        fields = {"metadata.name": self.name, "status.podIP": self.address}
        for variable in self.container.get("env", []):
            source = variable.get("valueFrom", {})
            if "fieldRef" in source:
                variables[variable["name"]] = fields[source["fieldRef"]["fieldPath"]]
            elif "secretKeyRef" in source:
                variables[variable["name"]] = secrets[source["secretKeyRef"]["name"]][source["secretKeyRef"]["key"]]
            else:
                variables[variable["name"]] = variable["value"]
        return variables

    def start(self, work: Path, secrets: dict[str, dict[str, str]]) -> None:
        security, restrictions = self.spec["securityContext"], self.container["securityContext"]
        expect(
            is_subset({"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}}, security)
            and is_subset({"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}, restrictions)
            and restrictions["readOnlyRootFilesystem"],
            f"{self.name} is not restricted",
        )
        options = ["--read-only", "--cap-drop", "ALL", "--security-opt", "no-new-privileges"]
        options += ["--user", f"{security['runAsUser']}:{security['runAsGroup']}"]
        options += ["--name", self.name, "--hostname", self.name, "--network", "pods", "--ip", self.address]
        options += ["--volume", f"{work}/resolv.conf:/etc/resolv.conf:ro"]
        options += [f"--env={name}={value}" for name, value in self.environment(secrets).items()]

        folders = {volume["name"]: work / volume["configMap"]["name"] for volume in self.spec["volumes"]}
        for claim in self.owner["spec"].get("volumeClaimTemplates", []):
            folder = folders[claim["metadata"]["name"]] = work / f"{claim['metadata']['name']}-{self.name}"
            folder.mkdir(exist_ok=True)
            os.chown(folder, 0, security["fsGroup"])
            folder.chmod(0o2775)
        mounts = {mount["mountPath"]: mount for mount in self.container["volumeMounts"]}
        for path, mount in mounts.items():
            mode = ",readonly" if mount.get("readOnly") else ""
            options += ["--mount", f"type=bind,source={folders[mount['name']]},target={path}{mode}"]
        # Unlike Docker, Kubernetes may ignore the volume that the image declares.
        if "/var/lib/tailwater" not in mounts:
            options += ["--tmpfs", "/var/lib/tailwater:ro"]
        run("docker", "run", "--detach", *options, self.container["image"], *self.container["args"])

    def delete(self) -> str:
        """Ends the pod within its grace period, and returns its log."""
        run("docker", "stop", "--time", str(self.spec["terminationGracePeriodSeconds"]), self.name)
        log = self.log()
        expect(run("docker", "wait", self.name) == "0\n", f"{self.name} does not end with 0:\n{log}")
        for complaint in ["nearest known key", "no effect", "not supported"]:
            expect(complaint not in log, f"{self.name} does not take its configuration:\n{log}")
        run("docker", "rm", self.name)
        return log


def serve_names(server: socket.socket, names: dict[str, list[str]]) -> None:
    """Answers DNS questions for the addresses of names."""
    while True:
        request, client = server.recvfrom(512)
        labels, end = [], 12
        while request[end]:
            labels.append(request[end + 1 : end + 1 + request[end]].decode())
            end += 1 + request[end]
        question, name = request[12 : end + 5], ".".join(labels)
        addresses = names.get(name, []) if question[-4:-2] == b"\0\1" else []
        header = request[:2] + struct.pack(">5H", 0x8180 if name in names else 0x8183, 1, len(addresses), 0, 0)
        records = [struct.pack(">3HIH", 0xC00C, 1, 1, 1, 4) + socket.inet_aton(address) for address in addresses]
        server.sendto(header + question + b"".join(records), client)


@contextmanager
def apply(
    name: str, work: Path, names: dict[str, list[str]], secrets: dict[str, dict[str, str]]
) -> Iterator[list[Pod]]:
    """Starts the pods of a kustomization, and waits for their probes."""
    objects = render(name)
    pods: list[Pod] = []
    for item in objects:
        if item["kind"] == "ConfigMap":
            (work / item["metadata"]["name"]).mkdir()
            for file, text in item["data"].items():
                (work / item["metadata"]["name"] / file).write_text(text)
        for number in range(item.get("spec", {}).get("replicas", 0)):
            pods.append(Pod(f"{item['metadata']['name']}-{number}", f"{NETWORK}.{10 + len(pods)}", item))
    for item in objects:
        if item["kind"] == "PodDisruptionBudget":
            owners = {id(pod.owner) for pod in pods if pod.matches(item["spec"]["selector"]["matchLabels"])}
            expect(len(owners) == 1, f"the budget {item['metadata']['name']} must select one workload")
        if item["kind"] == "Service":
            selected = [pod for pod in pods if pod.matches(item["spec"]["selector"])]
            ports = [(port["port"], pod.port(port["targetPort"])) for pod in selected for port in item["spec"]["ports"]]
            # No proxy stands between the pods here, so a service cannot change the port.
            expect(ports and all(outer == inner for outer, inner in ports), f"the ports of {item['metadata']['name']}")
            host = "{name}.{namespace}.svc.cluster.local".format_map(item["metadata"])
            names[host] = [pod.address for pod in selected]
    try:
        for pod in pods:
            pod.start(work, secrets)
        wait_for("the probes", lambda: all(pod.passes_probes() for pod in pods))
        yield pods
    except Failure:
        for pod in pods:
            report(f"log of {pod.name}:\n{pod.log()[-2000:]}")
        raise


def check_single(work: Path, names: dict[str, list[str]]) -> None:
    with apply("single", work, names, {}) as (pod,):
        push_tail_query(pod.client, "single", "http://tailwater:3100")
        pod.delete()
        pod.start(work, {})
        wait_for("the probes", pod.passes_probes)
        expect_stored(pod.client, "single")
        pod.delete()
    report("kubernetes/single: push, tail and query work, and a new pod has the lines")


def check_cluster(work: Path, names: dict[str, list[str]]) -> None:
    (work / "objects/logs").mkdir(parents=True)
    store = f'S3_LISTEN_IP={GATEWAY} S3_ACCESS_KEY=key S3_SECRET_KEY=secret exec "$0" objects >endpoint'
    with background("sh", "-c", store, S3_SERVER, cwd=work):
        wait_for("the object store", lambda: (work / "endpoint").read_text().endswith("\n"))
        secret = {
            "TAILWATER_STORAGE_URL": "s3://logs/prod",
            "TAILWATER_CLUSTER_SECRET": os.urandom(32).hex(),
            "AWS_REGION": "us-east-1",
            "AWS_ACCESS_KEY_ID": "key",
            "AWS_SECRET_ACCESS_KEY": "secret",
            "AWS_ENDPOINT_URL": (work / "endpoint").read_text().split()[1],
            "AWS_ALLOW_HTTP": "true",
        }
        with apply("cluster", work, names, {"tailwater": secret}) as pods:
            ingesters = [pod for pod in pods if pod.owner["kind"] == "StatefulSet"]
            querier = next(pod for pod in pods if pod.owner["kind"] == "Deployment")
            alive, copies = "tailwater_membership_members_alive", "tailwater_replication_copies"
            wait_for("all members to meet", lambda: all(pod.metric(alive) == len(pods) for pod in pods))
            wait_for("a replica of each log", lambda: all(pod.metric(copies) == 1 for pod in ingesters))
            push_tail_query(querier.client, "cluster", "http://tailwater:3100", "http://tailwater-push:3100")
            for pod in ingesters:
                log = pod.delete()
                expect("all lines of this node are in blocks" in log, f"{pod.name} has not flushed:\n{log}")
            wait_for("the lines in the store", lambda: is_stored(querier))
            run("docker", "rm", "--force", *(pod.name for pod in pods if pod not in ingesters))
    report("kubernetes/cluster: members join and replicate; push, tail and query work; ingesters flush at the end")


def is_stored(querier: Pod) -> bool:
    expect_stored(querier.client, "cluster")
    return True


def check(setup: Setup) -> None:
    expect(os.access(S3_SERVER, os.X_OK), f"{S3_SERVER} is missing; `cargo build --bin s3-server` builds it")
    run("docker", "network", "create", "--subnet", f"{NETWORK}.0/24", "--gateway", GATEWAY, "pods")
    resolver = f"nameserver {GATEWAY}\nsearch tailwater.svc.cluster.local svc.cluster.local\noptions ndots:5\n"
    (setup.work / "resolv.conf").write_text(resolver)
    names: dict[str, list[str]] = {}
    server = socket.socket(type=socket.SOCK_DGRAM)
    server.bind((GATEWAY, 53))
    threading.Thread(target=serve_names, args=(server, names), daemon=True).start()
    check_single(setup.work, names)
    check_cluster(setup.work, names)
