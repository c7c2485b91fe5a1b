"""The image, under a Docker engine of its own that pulls nothing."""

import json
import os
import shlex
from typing import Any

from .common import (
    ENVIRONMENT,
    TOP,
    Setup,
    background,
    expect,
    expect_stored,
    get,
    push_tail_query,
    report,
    run,
    wait_for,
    wait_until_ready,
)

COMPOSE = shlex.split(os.environ.get("TAILWATER_TEST_COMPOSE", "docker compose"))
RESTRICTED = ["--read-only", "--cap-drop", "ALL", "--security-opt", "no-new-privileges", "--network", "host"]


def settings(image: str) -> dict[str, Any]:
    config = json.loads(run("docker", "image", "inspect", image))[0]["Config"]
    return {key: config[key] for key in ["User", "Env", "WorkingDir", "Volumes", "ExposedPorts", "Entrypoint", "Cmd"]}


def check_any_user() -> None:
    options = [*RESTRICTED, "--user", "4711:4712"]
    run("docker", "run", "--detach", "--name", "server", *options, "tailwater")
    wait_until_ready()
    client = ["docker", "exec", "--interactive", "server", "tailwater"]
    push_tail_query(client, "image")
    run("docker", "restart", "server")
    wait_until_ready()
    expect_stored(client, "image", "http://localhost:3100")

    for folder in ["/data", "/tmp", "/home/nonroot"]:
        create = ["token", "create", "a", "--role", "read", "--tenant", "a", "--file", f"{folder}/tokens.yaml"]
        run("docker", "run", "--rm", *options, "--volume", folder, "tailwater", *create)
    for name, argument in [("promtail", "-version"), ("logtap", "version")]:
        version = run("docker", "exec", "server", f"/usr/bin/{name}", argument)
        expect(name in version.lower(), f"/usr/bin/{name} says {version}")
    run("docker", "stop", "server")
    expect(run("docker", "wait", "server") == "0\n", "the server does not end with 0 on SIGTERM")
    report("image: push, tail and query work for any user on a read-only root")


def check_dockerfile(setup: Setup) -> None:
    """Builds the last stage of the Dockerfile, with the loaded image in place of the compiler's."""
    context = setup.work / "context"
    context.mkdir()
    run("docker", "cp", "server:/usr/bin/tailwater", setup.work / "tailwater")
    run(TOP / "packaging/image-root", setup.work / "tailwater", context / "image")
    last_stage = (TOP / "docker/Dockerfile").read_text().rpartition("\nFROM ")[2]
    (context / "Dockerfile").write_text(f"FROM scratch AS build\nCOPY image /image\nFROM {last_stage}")
    # The name is the one that Compose gives to the result of its build.
    run("docker", "build", "--network", "none", "--tag", "docker-tailwater", context)
    built, loaded = settings("docker-tailwater"), settings("tailwater")
    expect(built == loaded, f"docker/Dockerfile and packaging/build differ:\n{built}\n{loaded}")


def check_compose() -> None:
    for file in ["docker/compose.yaml", "docker/cluster/compose.yaml"]:
        services = json.loads(run(*COMPOSE, "--file", TOP / file, "config", "--format", "json"))["services"]
        for volume in [volume for service in services.values() for volume in service.get("volumes", [])]:
            expect(volume["type"] != "bind" or os.path.exists(volume["source"]), f"{file} mounts {volume}")
    compose = [*COMPOSE, "--file", str(TOP / "docker/compose.yaml")]
    run(*compose, "up", "--detach", "--no-build", "--pull", "never", "tailwater")
    wait_for("the published port", lambda: get("http://127.0.0.1:3100/ready"))
    push_tail_query(["docker", "exec", "--interactive", "docker-tailwater-1", "tailwater"], "compose")
    run(*compose, "down")
    report("docker: the last stage of the Dockerfile gives the same image, and Compose runs it")


def check(setup: Setup) -> None:
    work = setup.work
    ENVIRONMENT.update(DOCKER_HOST="unix:///run/docker.sock", DOCKER_BUILDKIT="0", DOCKER_CONFIG=str(work / "client"))
    # The engine reads its configuration from this folder, and writes a key to it.
    if os.path.isdir("/etc/docker"):
        run("mount", "-t", "tmpfs", "tmpfs", "/etc/docker")
    options = ["--data-root", str(work / "data"), "--cgroup-parent", f"/{setup.cgroup}"]
    with background("dockerd", *options, "--bridge=none", "--iptables=false", "--ip-forward=false"):
        wait_for("dockerd", lambda: run("docker", "version"))
        run("docker", "load", "--input", setup.package("*-image-*.tar.gz"))
        check_any_user()
        check_dockerfile(setup)
        check_compose()
