"""Releases of the chart that fit on the one node, their rendering, and a bucket for them."""

import json
import os
import socket
import subprocess
import tempfile
import textwrap
import time
import unittest
import urllib.error
import urllib.parse
import urllib.request
from base64 import b64decode
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from support import IMAGE, NODE_ADDRESS, PATIENCE_SECONDS, TOP, Namespace, Object, run, wait_for

CHART = TOP / "packaging/helm/tailwater"
RELEASE = "tailwater"
SMALL = {"requests": {"cpu": "10m", "memory": "32Mi"}}


def merged(*layers: Object) -> Object:
    """Merges values as Helm does. Later ones take precedence."""
    result: Object = {}
    for layer in layers:
        for key, value in layer.items():
            are_maps = isinstance(value, dict) and isinstance(result.get(key), dict)
            result[key] = merged(result[key], value) if are_maps else value
    return result


def node_values(namespace: Namespace) -> Object:
    """The values for a node that other tests share, and that has no metrics server."""
    repository, tag = IMAGE.rsplit(":", 1)
    return {
        "image": {"repository": repository, "tag": tag},
        "server": {"resources": SMALL},
        "ingester": {"resources": SMALL, "podAntiAffinity": "soft", "minReadySeconds": 3, "zoneLabel": ""},
        "querier": {"resources": SMALL, "autoscaling": {"enabled": False}},
        "agent": {"resources": SMALL, "extraArgs": ["--namespace", namespace.name]},
    }


def helm(
    namespace: Namespace, *values: Object, check: bool = True, chart: Path = CHART
) -> subprocess.CompletedProcess[str]:
    """Installs or upgrades the release, without waiting for its pods."""
    text = json.dumps(merged(node_values(namespace), *values))
    command = ["helm", "upgrade", "--install", RELEASE, str(chart), "--namespace", namespace.name, "--values", "-"]
    return run(*command, stdin=text, check=check)


def install(namespace: Namespace, *values: Object) -> str:
    """Installs or upgrades the release, waits for its rollouts, and returns its notes.

    The cluster-wide objects of the release stay until `uninstall`, which a test adds to its cleanups.
    """
    output = helm(namespace, *values).stdout
    wait_for_rollouts(namespace, f"app.kubernetes.io/instance={RELEASE}")
    wait_for_services(namespace)
    return output.partition("NOTES:\n")[2]


def uninstall(namespace: Namespace) -> None:
    run("helm", "uninstall", RELEASE, "--namespace", namespace.name, "--ignore-not-found")


def wait_for_rollouts(namespace: Namespace, labels: str) -> None:
    workloads = namespace.kubectl("get", "statefulsets,deployments,daemonsets", "-l", labels, "-o", "name").split()
    try:
        for workload in workloads:
            namespace.kubectl("rollout", "status", workload, f"--timeout={PATIENCE_SECONDS}s")
    except AssertionError as error:
        logs = run("kubectl", "-n", namespace.name, "logs", "-l", labels, "--all-containers", "--prefix", check=False)
        raise AssertionError(f"{error}\n{namespace.kubectl('get', 'pods')}{logs.stdout}{logs.stderr}") from None


def wait_for_services(namespace: Namespace) -> None:
    """Waits until the services lead to their pods, which they do a moment after these are ready."""
    names = {service["metadata"]["name"] for service in namespace.items("services")}
    addresses = [namespace.address_of(name) for name in names & {RELEASE, f"{RELEASE}-push"}]
    wait_for("the services", lambda: all(request(f"{address}/ready")[0] == 200 for address in addresses))


def objects_of(text: str) -> list[Object]:
    """Parses documents of YAML, as kubectl does."""
    rest = run("kubectl", "annotate", "--local", "--filename", "-", "--output", "json", "none-", stdin=text).stdout
    objects = []
    while rest := rest.lstrip():
        found, end = json.JSONDecoder().raw_decode(rest)
        objects.append(found)
        rest = rest[end:]
    return objects


def parse_yaml(text: str) -> Any:
    return objects_of(f"apiVersion: v1\nkind: Text\nmetadata: {{name: a}}\nspec:\n{textwrap.indent(text, '  ')}")[0][
        "spec"
    ]


def template(*values: Object, namespace: str = "logs", release: str = RELEASE) -> subprocess.CompletedProcess[str]:
    command = ["helm", "template", release, str(CHART), "--namespace", namespace, "--values", "-"]
    return run(*command, stdin=json.dumps(merged(*values)), check=False)


def render(*values: Object, namespace: str = "logs", release: str = RELEASE) -> dict[str, Object]:
    """Returns the objects of the chart by KIND/NAME."""
    result = template(*values, namespace=namespace, release=release)
    if result.returncode != 0:
        raise AssertionError(result.stderr)
    return by_name(objects_of(result.stdout))


def by_name(objects: list[Object]) -> dict[str, Object]:
    return {f"{item['kind']}/{item['metadata']['name']}": item for item in objects}


def as_stored(namespace: Namespace, objects: list[Object]) -> dict[str, Object]:
    """Lets the API server check objects and fill in their defaults. A warning is a failure too."""
    options = ["--dry-run=server", "--validate=strict", "--warnings-as-errors", "--output", "json"]
    text = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
    stored = run("kubectl", "apply", "--namespace", namespace.name, *options, "--filename", "-", stdin=text).stdout
    return by_name(json.loads(stored)["items"])


def secret_of(namespace: Namespace, name: str = f"{RELEASE}-credentials") -> dict[str, str]:
    data = json.loads(namespace.kubectl("get", "secret", name, "--output", "json"))["data"]
    return {key: b64decode(value).decode() for key, value in data.items()}


def request(url: str, token: str = "", body: Object | None = None, tenant: str = "") -> tuple[int, str]:
    """Returns the status and the text of a response. The status is 0 if there is none."""
    headers = {"Content-Type": "application/json", "Accept": "application/json"}
    if token:
        headers["Authorization"] = f"Bearer {token}"
    if tenant:
        headers["X-Scope-OrgID"] = tenant
    data = None if body is None else json.dumps(body).encode()

    try:
        with urllib.request.urlopen(urllib.request.Request(url, data, headers), timeout=30) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
    except OSError as error:
        return 0, str(error)


def push(address: str, job: str, lines: list[str], token: str = "", tenant: str = "", now: int = 0) -> None:
    """Pushes lines, and again until they are acknowledged. `now` is the time of the first."""
    now = now or time.time_ns()
    body = {"streams": [{"stream": {"job": job}, "values": [[str(now + at), line] for at, line in enumerate(lines)]}]}
    wait_for(f"a push to {address}", lambda: request(f"{address}/loki/api/v1/push", token, body, tenant)[0] == 204)


def streams_of(address: str, query: str, token: str = "", tenant: str = "") -> list[Any]:
    """Returns the streams of a log query, or none while the server does not answer."""
    parameters = urllib.parse.urlencode({"query": query, "limit": 5000, "direction": "forward"})
    status, text = request(f"{address}/loki/api/v1/query_range?{parameters}", token, tenant=tenant)
    return list(json.loads(text)["data"]["result"]) if status == 200 else []


def lines_of(address: str, query: str, token: str = "", tenant: str = "") -> list[str]:
    """Returns the lines of a log query, sorted by their text."""
    return sorted(value[1] for stream in streams_of(address, query, token, tenant) for value in stream["values"])


@dataclass
class Bucket:
    url: str
    # The variables that lead to it.
    environment: dict[str, str]

    def values(self, namespace: Namespace) -> Object:
        """Puts the variables into a secret, and returns the values that use it."""
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "bucket"}, "stringData": self.environment}
        namespace.apply(secret)
        return {"storage": {"url": self.url, "existingSecret": "bucket"}}


def start_minio(test: unittest.TestCase) -> Bucket:
    """Starts MinIO on the node, with an empty bucket. It ends with the test."""
    folder = test.enterContext(tempfile.TemporaryDirectory())
    with socket.create_server((NODE_ADDRESS, 0)) as listener:
        address = f"{NODE_ADDRESS}:{listener.getsockname()[1]}"
    key = "tailwater"
    secret = "secret-of-the-test"

    program = os.environ.get("TAILWATER_TEST_MINIO", "minio")
    settings = {"MINIO_ROOT_USER": key, "MINIO_ROOT_PASSWORD": secret, "MINIO_UPDATE": "off", "MINIO_BROWSER": "off"}
    minio = subprocess.Popen(
        [program, "server", "--quiet", "--address", address, f"{folder}/data"],
        env={"PATH": os.environ["PATH"], "HOME": folder, **settings},
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    test.addCleanup(minio.wait)
    test.addCleanup(minio.kill)

    signed = ["curl", "--fail", "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{key}:{secret}"]
    create = [*signed, "--header", "x-amz-content-sha256:UNSIGNED-PAYLOAD", "-X", "PUT", f"http://{address}/logs"]
    wait_for("MinIO", lambda: run(*create, check=False).returncode == 0)

    environment = {
        "AWS_ACCESS_KEY_ID": key,
        "AWS_SECRET_ACCESS_KEY": secret,
        "AWS_REGION": "us-east-1",
        "AWS_ENDPOINT_URL": f"http://{address}",
        "AWS_ALLOW_HTTP": "true",
    }
    return Bucket("s3://logs/test", environment)
