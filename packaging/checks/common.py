"""Commands, waiting, and the job that every installation must do."""

import os
import shlex
import signal
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", TOP / "target")).resolve()
LOCAL = "http://127.0.0.1:3100"
PATIENCE_SECONDS = 120

# The programs under test get no proxy, credentials or settings of the user.
ENVIRONMENT = {"PATH": os.environ["PATH"], "LC_ALL": "C.UTF-8"}

Word = str | Path


class Failure(Exception):
    pass


@dataclass
class Setup:
    packages: Path
    work: Path
    cgroup: str

    def package(self, pattern: str) -> Path:
        """Finds a package of the last build. Of several targets, it takes the one for glibc."""
        names = [line.split()[1] for line in (self.packages / "SHA256SUMS").read_text().splitlines()]
        found = [self.packages / name for name in names if Path(name).match(pattern)]
        if len(found) > 1:
            found = [path for path in found if "musl" not in path.name]
        expect(len(found) == 1, f"SHA256SUMS must list one {pattern}")
        return found[0]


def expect(condition: object, message: str) -> None:
    if not condition:
        raise Failure(message)


def report(message: str) -> None:
    print(message, flush=True)


def run(*command: Word, stdin: str = "", cwd: Path | None = None, check: bool = True) -> str:
    """Returns the standard output of a command."""
    done = subprocess.run(
        command,
        input=stdin,
        cwd=cwd,
        env=ENVIRONMENT,
        capture_output=True,
        encoding="utf-8",
        timeout=PATIENCE_SECONDS,
        check=False,
    )
    text = shlex.join(map(str, command))
    expect(not check or done.returncode == 0, f"{text} ended with {done.returncode}\n{done.stdout}{done.stderr}")
    return done.stdout


@contextmanager
def background(*command: Word, cwd: Path | None = None) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a program until the block ends, and prints the end of its output after a failure."""
    with tempfile.TemporaryFile("a+") as log:
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log, cwd=cwd, env=ENVIRONMENT)
        try:
            yield process
        except Failure:
            log.seek(0)
            report(f"output of {command[0]}:\n{log.read()[-3000:]}")
            raise
        finally:
            process.terminate()
            process.communicate(timeout=PATIENCE_SECONDS)


def wait_for(what: str, condition: Callable[[], object]) -> None:
    """Repeats a condition until it is true. A refused request or failed command counts as false."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    last = ""
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except (OSError, Failure) as error:
            last = f": {error}"
        time.sleep(0.2)
    raise Failure(f"waited in vain for {what}{last}")


def get(url: str, token: str = "") -> str:
    request = urllib.request.Request(url, headers={"Authorization": f"Bearer {token}"} if token else {})
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=10) as response:
        return str(response.read().decode())


def wait_until_ready() -> None:
    wait_for(f"{LOCAL}/ready", lambda: get(f"{LOCAL}/ready"))


def lines_of(job: str) -> str:
    return "".join(f'{job} {number}\t"ü" 日本語 \\n\n' for number in range(200))


def expect_stored(tailwater: Sequence[Word], job: str, url: str = LOCAL) -> None:
    options = ["--addr", url, "--limit", "1000", "--forward", "--output", "raw"]
    found = run(*tailwater, "query", *options, f'{{job="{job}"}}')
    expect(found == lines_of(job), f"a query of {job} returns other lines than were pushed:\n{found[:300]}")


def push_tail_query(tailwater: Sequence[Word], job: str) -> None:
    """Pushes lines with the command `tailwater`. An open tail and a query must return them."""
    with tempfile.NamedTemporaryFile("r", encoding="utf-8") as tailed, open(tailed.name, "w") as output:
        # The tail may open before or after the push, because its history joins the live lines.
        command = [*tailwater, "tail", "--addr", LOCAL, "--limit", "1000", "--output", "raw", "--quiet"]
        with subprocess.Popen(
            [*command, f'{{job="{job}"}}'], stdin=subprocess.DEVNULL, stdout=output, env=ENVIRONMENT
        ) as tail:
            try:
                run(*tailwater, "push", "--addr", LOCAL, "--label", f"job={job}", stdin=lines_of(job))
                wait_for(f"the tail of {job}", lambda: Path(tailed.name).read_bytes() == lines_of(job).encode())
            finally:
                # nsenter passes on no signal, and an orphan would keep its container from ending.
                child = run("pgrep", "--parent", str(tail.pid), check=False)
                if child:
                    os.kill(int(child), signal.SIGTERM)
                else:
                    tail.terminate()
    expect_stored(tailwater, job)
