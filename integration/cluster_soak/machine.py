"""Makes the disk, the network or the clock of one member sick.

It needs root, and works only in namespaces of its own, so the machine's network stays as it is.
"""

import itertools
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

PROGRAMS = ("unshare", "ip", "tc", "iptables", "mkfs.ext4", "fsfreeze")
THIN_RATE = "160kbit"
PACKET_BYTES = 1500
QUEUE_BYTES = 1000 * PACKET_BYTES
DISK_BYTES = 4 << 30
MARKS = itertools.count(1)

# The network namespace of the caller, once the process has left it.
OUTER_NAMESPACE = "TAILWATER_TEST_OUTER_NAMESPACE"


def run(*command: object) -> None:
    subprocess.run([str(word) for word in command], check=True)


def faketime_library() -> Path | None:
    return next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)


def missing_requirements() -> list[str]:
    missing = [program for program in PROGRAMS if not shutil.which(program)]
    if faketime_library() is None:
        missing.append("libfaketime")
    if os.geteuid() != 0:
        missing.append("root")
    return missing


def enter_namespaces() -> None:
    """Starts this program again with a loopback and mounts of its own, unless it has them."""
    current = os.readlink("/proc/self/ns/net")
    if os.environ.setdefault(OUTER_NAMESPACE, current) == current:
        os.execvp("unshare", ["unshare", "--net", "--mount", sys.executable, *sys.argv])
    # One packet of loopback's usual size would take seconds on the thin link.
    run("ip", "link", "set", "lo", "up", "mtu", PACKET_BYTES)


def made_by(group: int, ports: list[int]) -> list[object]:
    """Selects the packets that the processes of a group send to some ports."""
    return ["-m", "owner", "--gid-owner", group, "-m", "multiport", "--dports", ",".join(map(str, ports))]


def made_to(port: int) -> list[object]:
    return ["--dport", port]


@contextmanager
def packet_rule(*rule: object) -> Iterator[None]:
    run("iptables", "-t", "mangle", "-A", "OUTPUT", "-p", "tcp", *rule)
    try:
        yield
    finally:
        run("iptables", "-t", "mangle", "-D", "OUTPUT", "-p", "tcp", *rule)


@contextmanager
def thin_link(*connections: list[object]) -> Iterator[None]:
    """Makes both directions of the selected connections share one slow link."""
    # Connections keep the marks of earlier times.
    mark = next(MARKS)
    with ExitStack() as stack:
        run("tc", "qdisc", "add", "dev", "lo", "root", "handle", "1:", "htb")
        stack.callback(run, "tc", "qdisc", "del", "dev", "lo", "root")
        run("tc", "class", "add", "dev", "lo", "parent", "1:", "classid", "1:1", "htb", "rate", THIN_RATE)
        # The kernel sends packets in bundles, which tbf splits. Without bundles, the whole run
        # would need much more CPU time.
        shaper = ("tbf", "rate", THIN_RATE, "burst", 2 * PACKET_BYTES, "limit", QUEUE_BYTES)
        run("tc", "qdisc", "add", "dev", "lo", "parent", "1:1", *shaper)
        for selection in connections:
            stack.enter_context(packet_rule(*selection, "-j", "CONNMARK", "--set-mark", mark))
        stack.enter_context(packet_rule("-m", "connmark", "--mark", mark, "-j", "CLASSIFY", "--set-class", "1:1"))
        yield


def mount_own_disk(folder: Path) -> None:
    """Moves the contents of a folder to a new file system, which takes its place."""
    image = folder.with_suffix(".disk")
    with image.open("wb") as file:
        file.truncate(DISK_BYTES)
    run("mkfs.ext4", "-q", "-d", folder, image)
    run("mount", "-o", "loop", image, folder)
    (folder / "lost+found").rmdir()


def unmount_own_disk(folder: Path) -> None:
    copy = folder.with_suffix(".copy")
    shutil.copytree(folder, copy)
    run("umount", folder)
    shutil.rmtree(folder)
    copy.rename(folder)
    folder.with_suffix(".disk").unlink()


@contextmanager
def frozen(folder: Path) -> Iterator[None]:
    if not folder.is_mount():
        raise ValueError(f"{folder} is on a file system that others use")
    run("fsfreeze", "--freeze", folder)
    try:
        yield
    finally:
        run("fsfreeze", "--unfreeze", folder)


def is_appending(pid: int) -> bool:
    """Returns true if a thread of a process waits for a frozen file system, with a record for a log."""
    for file in Path(f"/proc/{pid}/task").glob("*/stack"):
        # The thread may have ended.
        with suppress(OSError):
            stack = file.read_text()
            if "writev" in stack and "percpu_rwsem_wait" in stack:
                return True
    return False


def movable_clock(file: Path) -> dict[str, str]:
    """Returns the variables of a process whose clock is off by the seconds in a file."""
    file.write_text("+0")
    return {
        "LD_PRELOAD": str(faketime_library()),
        "FAKETIME_TIMESTAMP_FILE": str(file),
        "FAKETIME_CACHE_DURATION": "1",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
    }


@contextmanager
def moved_clock(file: Path, seconds: int) -> Iterator[None]:
    file.write_text(f"{seconds:+}")
    try:
        yield
    finally:
        file.write_text("+0")
