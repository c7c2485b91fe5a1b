"""Starts and stops processes, and reads what they use."""

import argparse
import os
import re
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

LOG_FILE = "log"
STOP_TIMEOUT_SECONDS = 300

Command = Sequence[str | Path]


def find_program(argument: str) -> Path:
    """Returns an absolute path, because each process runs in its own folder."""
    found = shutil.which(os.path.abspath(argument)) or shutil.which(argument)
    if not found:
        raise argparse.ArgumentTypeError(f"{argument} is no executable file")
    return Path(found).absolute()


@contextmanager
def run_process(
    command: Command, folder: Path, variables: Mapping[str, str] | None = None, stop: signal.Signals = signal.SIGKILL
) -> Iterator[subprocess.Popen[bytes]]:
    """Runs the command in the folder, and appends its output to the log there."""
    # The user's settings of stores and proxies must not lead requests away from loopback.
    environment = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("AWS_", "MINIO_")) and not name.lower().endswith("_proxy")
    }
    environment.update(variables or {})

    with (folder / LOG_FILE).open("ab") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log, env=environment, cwd=folder)
    try:
        yield process
    finally:
        process.send_signal(stop)
        try:
            process.wait(STOP_TIMEOUT_SECONDS)
        finally:
            process.kill()


def read_cpu_seconds(pid: int) -> float:
    # Linux's clock of a process. Unlike /proc, it is finer than 10 ms.
    return time.clock_gettime(~pid << 3 | 2)


def read_status(pid: int) -> dict[str, int]:
    """Returns the numbers of /proc/PID/status. Sizes are in KiB, and absent once the process has died."""
    status = Path(f"/proc/{pid}/status").read_text()
    return {name: int(number) for name, number in re.findall(r"^(\w+):\s+(\d+)", status, re.MULTILINE)}
