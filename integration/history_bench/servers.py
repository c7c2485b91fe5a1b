"""Runs Tailwater, VictoriaLogs and Loki on loopback, with their defaults and raised limits."""

import http.client
import os
import socket
import subprocess
import sys
import time
import urllib.parse
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

LOOPBACK = "127.0.0.1"
HEADERS = {"Content-Type": "application/json", "Cache-Control": "no-cache"}
REQUEST_TIMEOUT_SECONDS = 400
START_TIMEOUT_SECONDS = 120
STOP_TIMEOUT_SECONDS = 300

# A server is idle if it takes less than this share of a core during the window.
IDLE_SHARE = 0.05
IDLE_WINDOW_SECONDS = 2

LIMITS = """\
limits_config:
  ingestion_rate_mb: 4096
  ingestion_burst_size_mb: 4096
  per_stream_rate_limit: 4GB
  per_stream_rate_limit_burst: 4GB
  max_global_streams_per_user: 0
  max_query_series: 1000000
  query_timeout: 5m
"""
TAILWATER_CONFIG = LIMITS + "  reject_old_samples: false\n"
LOKI_CONFIG = """\
auth_enabled: false
analytics: {reporting_enabled: false}
server:
  http_listen_address: 127.0.0.1
  http_listen_port: %(http_port)d
  grpc_listen_address: 127.0.0.1
  grpc_listen_port: %(grpc_port)d
  log_level: error
  grpc_server_max_recv_msg_size: 209715200
  grpc_server_max_send_msg_size: 209715200
  http_server_write_timeout: 6m
common:
  instance_addr: 127.0.0.1
  path_prefix: %(data)s
  replication_factor: 1
  ring: {kvstore: {store: inmemory}}
  storage: {filesystem: {chunks_directory: %(data)s/store, rules_directory: %(data)s/rules}}
storage_config: {use_thanos_objstore: false}
ingester: {lifecycler: {min_ready_duration: 0s, final_sleep: 0s}, wal: {flush_on_shutdown: true}}
query_range:
  cache_results: false
  cache_index_stats_results: false
  cache_volume_results: false
  cache_series_results: false
  cache_label_results: false
schema_config:
  configs:
    - {from: 2020-10-24, store: tsdb, object_store: filesystem, schema: v13, index: {prefix: index_, period: 24h}}
"""


class RequestError(Exception):
    """A server has refused a request, or has not answered it completely."""


class UnknownRouteError(RequestError):
    """A server does not have the route of a request."""


class Product(Enum):
    TAILWATER = "tailwater"
    VICTORIALOGS = "victorialogs"
    LOKI = "loki"


@dataclass(frozen=True)
class Contender:
    name: str
    product: Product
    binary: Path


@dataclass(frozen=True)
class Server:
    contender: Contender
    port: int
    process: subprocess.Popen[bytes]

    def request(self, path: str, parameters: Mapping[str, str | int] | None = None, body: bytes | None = None) -> bytes:
        target = f"{path}?{urllib.parse.urlencode(parameters or {})}"
        with closing(http.client.HTTPConnection(LOOPBACK, self.port, timeout=REQUEST_TIMEOUT_SECONDS)) as connection:
            try:
                connection.request("GET" if body is None else "POST", target, body, HEADERS)
                response = connection.getresponse()
                content = response.read()
            except (OSError, http.client.HTTPException) as error:
                raise RequestError(f"{self.contender.name}: {error!r}") from error
        if response.status >= 300:
            kind = UnknownRouteError if response.status == http.HTTPStatus.NOT_FOUND else RequestError
            raise kind(f"{self.contender.name}: {response.status} {content[:200].decode(errors='replace')}")
        return content

    def cpu_seconds(self) -> float:
        # Linux's clock of a process. Unlike /proc, it is finer than 10 ms.
        return time.clock_gettime(~self.process.pid << 3 | 2)

    def peak_mb(self) -> float | None:
        """Returns the peak resident memory in MiB, or None if the process has died."""
        for line in Path(f"/proc/{self.process.pid}/status").read_text().splitlines():
            if line.startswith("VmHWM:"):
                return int(line.split()[1]) / 1024
        return None

    def settle(self, max_seconds: float) -> None:
        """Waits until the server has finished its background work."""
        deadline = time.monotonic() + max_seconds
        while time.monotonic() < deadline:
            before = self.cpu_seconds()
            time.sleep(IDLE_WINDOW_SECONDS)
            if self.cpu_seconds() - before < IDLE_SHARE * IDLE_WINDOW_SECONDS:
                return
        print(f"WARNING: {self.contender.name} is still busy after {max_seconds:.0f} s", file=sys.stderr)


def store_folder(folder: Path) -> Path:
    return folder / "data/store"


def free_port() -> int:
    with socket.create_server((LOOPBACK, 0)) as listener:
        return int(listener.getsockname()[1])


def configure(product: Product, folder: Path, port: int, sections: str) -> list[str]:
    """Writes the configuration with some further sections, and returns the arguments of the server."""
    data = folder / "data"
    config = folder / "config.yaml"
    address = f"{LOOPBACK}:{port}"
    match product:
        case Product.TAILWATER:
            config.write_text(TAILWATER_CONFIG + sections)
            return ["serve", "--config", str(config), "--http-listen", address, "--data-dir", str(data)]
        case Product.LOKI:
            own = LOKI_CONFIG % {"http_port": port, "grpc_port": free_port(), "data": data}
            config.write_text(LIMITS + own + sections)
            return [f"-config.file={config}"]
        case Product.VICTORIALOGS:
            return [
                f"-httpListenAddr={address}",
                f"-storageDataPath={store_folder(folder)}",
                "-search.maxQueryDuration=5m",
                "-retentionPeriod=10y",
            ]


def wait_until_ready(server: Server, log: Path) -> None:
    deadline = time.monotonic() + START_TIMEOUT_SECONDS
    while server.process.poll() is None and time.monotonic() < deadline:
        try:
            server.request("/health" if server.contender.product is Product.VICTORIALOGS else "/ready")
        except RequestError:
            time.sleep(0.05)
        else:
            return
    raise SystemExit(f"{server.contender.name} did not become ready:\n{log.read_text(errors='replace')[-1000:]}")


@contextmanager
def running(
    contender: Contender,
    folder: Path,
    variables: Mapping[str, str] | None = None,
    sections: str = "",
    more_arguments: Sequence[str] = (),
) -> Iterator[Server]:
    """Runs a server whose configuration, log and data are in the folder."""
    port = free_port()
    command = [str(contender.binary), *configure(contender.product, folder, port, sections), *more_arguments]
    # The user's AWS settings and proxies must not lead requests away from loopback.
    environment = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith("AWS_") and not name.lower().endswith("_proxy")
    }
    environment.update(variables or {})
    log = folder / "log"
    with log.open("ab") as output:
        process = subprocess.Popen(command, stdout=output, stderr=output, env=environment, cwd=folder)
    try:
        server = Server(contender, port, process)
        wait_until_ready(server, log)
        yield server
    finally:
        process.terminate()
        try:
            process.wait(STOP_TIMEOUT_SECONDS)
        finally:
            process.kill()
