"""Runs the parts side by side, each in namespaces that end its processes and mounts with it."""

import argparse
import os
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, suppress
from pathlib import Path

from . import containers, contents, installers, monitoring, systemd
from .common import TARGET, Failure, Setup, expect, run

PARTS = {
    "systemd": systemd.check,
    "containers": containers.check,
    "monitoring": monitoring.check,
    "installers": installers.check,
    "contents": contents.check,
}
UNSHARE = ["unshare", "--mount", "--net", "--pid", "--fork", "--mount-proc", "--kill-child"]
MAX_SECONDS = 900


def run_part(name: str, setup: Setup) -> None:
    run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", "/run")
    run("ip", "link", "set", "lo", "up")
    PARTS[name](setup)


def remove_cgroups(name: str) -> None:
    hierarchies = Path("/sys/fs/cgroup")
    # The processes of a killed part take a moment to end.
    for _ in range(50):
        tops = [*hierarchies.glob(name), *hierarchies.glob(f"*/{name}")]
        if not tops:
            return
        for folder in [folder for top in tops for folder, _, _ in os.walk(top, topdown=False)]:
            with suppress(OSError):
                os.rmdir(folder)
        time.sleep(0.1)


def run_all(names: list[str], packages: Path) -> None:
    expect((packages / "SHA256SUMS").exists(), f"{packages} has no packages; run packaging/build")
    run("sha256sum", "--check", "--strict", "SHA256SUMS", cwd=packages)
    deadline = time.monotonic() + MAX_SECONDS
    with ExitStack() as cleanup:
        work = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="tailwater-check-")))
        cleanup.callback(remove_cgroups, work.name)
        parts = {}
        for name in names:
            (work / name).mkdir()
            arguments = ["--packages", str(packages), "--inside", str(work / name), name]
            parts[name] = subprocess.Popen([*UNSHARE, sys.executable, "-B", "-m", "checks", *arguments])
            cleanup.enter_context(parts[name])
            cleanup.callback(parts[name].kill)
        failed = [name for name, part in parts.items() if part.wait(deadline - time.monotonic()) != 0]
    expect(not failed, f"the check of {', '.join(failed)}")


def main() -> None:
    parser = argparse.ArgumentParser(prog="packaging/check")
    parser.add_argument("--packages", type=Path, default=TARGET / "packages")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    parser.add_argument("parts", nargs="*")
    args = parser.parse_args()
    if not set(args.parts) <= set(PARTS):
        parser.error(f"the parts are {', '.join(PARTS)}")
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    try:
        # Only a build with --target has the installers.
        usual = [name for name in PARTS if name != "installers" or (args.packages / "install.sh").exists()]
        if args.inside:
            run_part(args.parts[0], Setup(args.packages, args.inside, cgroup=args.inside.parent.name))
        else:
            run_all(list(dict.fromkeys(args.parts or usual)), args.packages.resolve())
    except Failure as failure:
        sys.exit(f"FAILED: {failure}")


main()
