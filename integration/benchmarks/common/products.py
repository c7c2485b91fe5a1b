"""Runs Tailwater, VictoriaLogs and Loki, each with its configuration, log and data in one folder."""

import argparse
import re
import signal
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

from .processes import find_program
from .pushes import PUSH_PATH
from .servers import LOOPBACK, Server, pick_port, run_server

EAGER_COMPACTOR = {
    "TAILWATER_COMPACTOR_COMPACTION_INTERVAL": "1s",
    "TAILWATER_COMPACTOR_RETENTION_DELETE_DELAY": "1s",
}
# A merge and the deletion of its inputs take several rounds, with idle time between them.
COMPACTOR_WAITS = 3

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


class Product(Enum):
    TAILWATER = "tailwater"
    VICTORIALOGS = "victorialogs"
    LOKI = "loki"

    @property
    def push_path(self) -> str:
        return f"/insert{PUSH_PATH}" if self is Product.VICTORIALOGS else PUSH_PATH

    @property
    def flush_path(self) -> str:
        return "/internal/force_flush" if self is Product.VICTORIALOGS else "/flush"


@dataclass(frozen=True)
class Contender:
    name: str
    product: Product
    binary: Path


def parse_contender(argument: str) -> Contender:
    products = "|".join(product.value for product in Product)
    found = re.fullmatch(rf"(?P<name>(?P<product>{products})(-[\w.-]+)?)=(?P<binary>.+)", argument)
    if not found:
        raise argparse.ArgumentTypeError(f"{argument} is not ({products})[-SUFFIX]=BINARY")
    return Contender(found["name"], Product(found["product"]), find_program(found["binary"]))


def store_folder(folder: Path) -> Path:
    return folder / "data/store"


def configure_tailwater(folder: Path, port: int, settings: str) -> list[str]:
    """Writes exactly these settings, and returns the arguments of the server."""
    config = folder / "config.yaml"
    config.write_text(settings)
    return ["serve", "--config", str(config), "--http-listen", f"{LOOPBACK}:{port}", "--data-dir", str(folder / "data")]


def configure(product: Product, folder: Path, port: int, sections: str) -> list[str]:
    """Writes the configuration with some further sections, and returns the arguments of the server."""
    match product:
        case Product.TAILWATER:
            return configure_tailwater(folder, port, TAILWATER_CONFIG + sections)
        case Product.LOKI:
            own = LOKI_CONFIG % {"http_port": port, "grpc_port": pick_port(), "data": folder / "data"}
            config = folder / "config.yaml"
            config.write_text(own + LIMITS + sections)
            return [f"-config.file={config}"]
        case Product.VICTORIALOGS:
            return [
                f"-httpListenAddr={LOOPBACK}:{port}",
                f"-storageDataPath={store_folder(folder)}",
                "-search.maxQueryDuration=5m",
                "-retentionPeriod=10y",
            ]


def run_contender(
    contender: Contender,
    folder: Path,
    variables: Mapping[str, str] | None = None,
    sections: str = "",
    more_arguments: Sequence[str] = (),
    stop: signal.Signals = signal.SIGTERM,
) -> AbstractContextManager[Server]:
    """Runs a server with its defaults and raised limits."""
    port = pick_port()
    command = [str(contender.binary), *configure(contender.product, folder, port, sections), *more_arguments]
    ready_path = "/health" if contender.product is Product.VICTORIALOGS else "/ready"
    return run_server(contender.name, command, folder, port, variables=variables, ready_path=ready_path, stop=stop)


def run_tailwater(binary: Path, folder: Path, port: int, settings: str) -> AbstractContextManager[Server]:
    """Runs Tailwater with exactly these settings, and kills it afterwards."""
    return run_server("tailwater", [binary, *configure_tailwater(folder, port, settings)], folder, port)
