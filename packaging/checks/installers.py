"""install.sh, pipx and uvx, outside the checkout and without Rust, from an address on the loopback."""

import hashlib
import shutil
import sys
from pathlib import Path

from .common import (
    ENVIRONMENT,
    TARGET,
    TOP,
    Failure,
    Setup,
    background,
    expect,
    get,
    push_tail_query,
    report,
    run,
    wait_for,
    wait_until_ready,
)

ADDRESS = "http://127.0.0.1:8000"
ARCHIVE = "*-linux-x86_64.tar.gz"


def expect_working(tailwater: Path, job: str) -> None:
    with background(tailwater, "serve", "--data-dir", f"data-{job}", cwd=Path(ENVIRONMENT["HOME"])):
        wait_until_ready()
        push_tail_query([tailwater], job)


def expect_notices(directory: Path) -> None:
    found = [path.read_bytes() for path in directory.rglob("NOTICE")]
    expect(found == [(TOP / "packaging/NOTICE").read_bytes()], f"{directory} lacks the notices")


def expect_refusal(address: Path, prefix: Path, cause: str) -> None:
    try:
        run("sh", address / "install.sh", "--prefix", prefix, address)
    except Failure as failure:
        expect(cause in str(failure), str(failure))
        expect(not (prefix / "bin/tailwater").exists(), f"install.sh has installed a binary despite: {cause}")
    else:
        raise Failure(f"install.sh goes on despite: {cause}")


def check_script(setup: Setup) -> None:
    prefix = setup.work / "a prefix"
    (prefix / "share").mkdir(parents=True)
    (prefix / "man").mkdir()
    (prefix / "share/man").symlink_to("../man")
    # The second run replaces the first.
    for _ in range(2):
        run("sh", "-s", "--", "--prefix", prefix, ADDRESS, stdin=get(f"{ADDRESS}/install.sh"))
    expect_working(prefix / "bin/tailwater", "script")
    expect_notices(prefix)

    damaged = setup.work / "damaged"
    damaged.mkdir()
    shutil.copy(setup.packages / "install.sh", damaged)
    archive = damaged / setup.package(ARCHIVE).name
    archive.write_bytes(b"")
    (damaged / "SHA256SUMS").write_text(f"{hashlib.sha256(b'other').hexdigest()}  {archive.name}\n")
    expect_refusal(damaged, setup.work / "unused", "does not have the checksum")
    (damaged / "SHA256SUMS").write_text("")
    expect_refusal(damaged, setup.work / "unused", "lists no archive for this machine")
    report("install.sh: installs from a URL, and rejects a wrong checksum")


def check_wheel(setup: Setup, home: Path) -> None:
    # At its first run, pipx installs a current pip. This directory stands in for PyPI.
    ENVIRONMENT.update(PIP_NO_INDEX="1", PIP_FIND_LINKS=str(TARGET / "cross/wheels"))
    run("pipx", "install", f"{ADDRESS}/{setup.package('*linux*_x86_64.whl').name}")
    expect_working(home / ".local/bin/tailwater", "pipx")
    expect_notices(Path(run("pipx", "environment", "--value", "PIPX_LOCAL_VENVS").strip()))

    options = ["--no-index", "--find-links", f"{ADDRESS}/", "--from", "tailwater-bin"]
    version = run("uvx", *options, "tailwater", "--version", cwd=home)
    expect(version == run(home / ".local/bin/tailwater", "--version"), f"uvx runs {version}")
    report("wheel: pipx installs it, and uvx runs it")


def check(setup: Setup) -> None:
    home = setup.work / "home"
    home.mkdir()
    without_rust = [path for path in ENVIRONMENT["PATH"].split(":") if not Path(path, "cargo").exists()]
    ENVIRONMENT.update(HOME=str(home), PATH=":".join(without_rust))

    with background(sys.executable, "-m", "http.server", "--bind", "127.0.0.1", "8000", cwd=setup.packages):
        wait_for(ADDRESS, lambda: get(f"{ADDRESS}/SHA256SUMS"))
        check_script(setup)
        check_wheel(setup, home)
