"""Installs and runs the programs of the shop, on loopback."""

import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from ..common.processes import Command, find_program
from ..common.servers import LOOPBACK, Server, pick_port, run_server
from .traffic import ASSETS

PROGRAMS = Path(__file__).parent / "programs"
SCHEMA = "create table orders (id serial primary key, customer text); insert into orders (customer) values ('')"
DATABASE_SETTINGS = """
listen_addresses = '127.0.0.1'
unix_socket_directories = ''
fsync = off
statement_timeout = 1500
log_min_duration_statement = 250
log_line_prefix = '@@%a postgres|%m [%p] '
"""


def run(command: Command, folder: Path, user: str | None = None) -> None:
    subprocess.run(command, cwd=folder, user=user, check=True, stdout=subprocess.DEVNULL)


def install(folder: Path) -> None:
    shutil.copytree(PROGRAMS, folder, dirs_exist_ok=True)
    run(["npm", "install", "--no-audit", "--no-fund"], folder)
    run(
        [sys.executable, "-m", "pip", "install", "--upgrade", "--target", "libraries", "-r", "requirements.txt"], folder
    )

    (folder / "static").mkdir(exist_ok=True)
    for asset in ASSETS:
        (folder / "static" / asset).write_text(asset * 500)
    for log in folder.glob("*.log"):
        log.unlink()


@contextmanager
def run_database(log: Path, port: int) -> Iterator[None]:
    # PostgreSQL refuses to run as root.
    user = "nobody" if os.geteuid() == 0 else None
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        if user:
            shutil.chown(folder, user)
        run(
            [find_program("initdb"), "--no-sync", "--no-locale", "--auth=trust", "--username=shop", "data"],
            folder,
            user,
        )
        (folder / "data/postgresql.conf").write_text(f"port = {port}{DATABASE_SETTINGS}")
        log.symlink_to(folder / "log")

        run([find_program("pg_ctl"), "start", "--pgdata=data", "--log=log"], folder, user)
        try:
            run([find_program("psql"), f"postgresql://shop@{LOOPBACK}:{port}/postgres", "--command", SCHEMA], folder)
            yield
        finally:
            run([find_program("pg_ctl"), "stop", "--pgdata=data", "--mode=immediate"], folder, user)


@contextmanager
def run_shop(folder: Path) -> Iterator[Server]:
    """Yields the proxy. The programs write their logs into the folder."""
    install(folder)
    with ExitStack() as stack:
        # A port that is bound without listening refuses connections, and nobody else can take it.
        closed = stack.enter_context(socket.socket())
        closed.bind((LOOPBACK, 0))
        ports = {name: pick_port() for name in ("database", "backend", "web", "nginx")}
        ports["closed"] = closed.getsockname()[1]
        stack.enter_context(run_database(folder / "postgres.log", ports["database"]))

        backend = [sys.executable, "-m", "gunicorn", "--threads=48", "--keep-alive=600", "--no-control-socket"]
        backend += [f"--bind={LOOPBACK}:{ports['backend']}", "backend:app"]
        variables = {
            "PYTHONPATH": "libraries",
            "DATABASE_PORT": str(ports["database"]),
            "CLOSED_PORT": str(ports["closed"]),
        }
        stack.enter_context(
            run_server("backend", backend, folder, ports["backend"], variables=variables, stop=signal.SIGINT)
        )

        web = ["node", "web.js", str(ports["web"]), str(ports["backend"])]
        stack.enter_context(run_server("web", web, folder, ports["web"]))

        (folder / "nginx.conf").write_text((PROGRAMS / "nginx.conf").read_text() % ports)
        nginx: Command = [find_program("nginx"), "-p", folder, "-c", "nginx.conf", "-e", "nginx-error.log"]
        yield stack.enter_context(run_server("nginx", nginx, folder, ports["nginx"]))
