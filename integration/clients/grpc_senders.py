"""Test of pushes over gRPC with grpcio, against a single process and a cluster.

Usage: python3 grpc_senders.py BINARY
"""

import contextlib
import logging
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator

import grpc
import queries
from opentelemetry.exporter.otlp.proto.grpc.log_exporter import OTLPLogExporter
from opentelemetry.instrumentation.logging.handler import LoggingHandler
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)
from opentelemetry.proto.collector.logs.v1.logs_service_pb2_grpc import LogsServiceStub
from opentelemetry.sdk.logs import LoggerProvider
from opentelemetry.sdk.logs.export import BatchLogRecordProcessor
from opentelemetry.sdk.resources import Resource

ANY_PORT = "127.0.0.1:0"


@contextlib.contextmanager
def serve(binary: str, *flags: str) -> Iterator[dict[str, str]]:
    """Runs a server, and yields its addresses by name."""
    ports = [f"--{name}-listen={ANY_PORT}" for name in ("http", "grpc", "otlp-grpc")]
    with tempfile.TemporaryDirectory() as folder:
        command = [binary, "serve", "--log-level=error", f"--data-dir={folder}", *ports, *flags]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as server:
            try:
                line = next(line for line in server.stderr or [] if line.startswith("listening"))
                yield dict(word.split("=") for word in line.split()[1:])
            finally:
                server.terminate()


def check_sdk(addresses: dict[str, str], compression: grpc.Compression) -> None:
    service = f"grpc-{compression.name}"
    provider = LoggerProvider(resource=Resource.create({"service.name": service}))
    exporter = OTLPLogExporter(addresses["otlp-grpc"], insecure=True, compression=compression)
    provider.add_log_record_processor(BatchLogRecordProcessor(exporter))
    logger = logging.getLogger(f"{addresses['http']} {service}")
    logger.addHandler(LoggingHandler(logger_provider=provider))
    expected = [f"record {i} grüße" for i in range(200)]
    for line in expected:
        logger.warning(line)
    assert provider.force_flush()
    queries.expect_lines(f"http://{addresses['http']}", f'{{service_name="{service}"}}', expected)
    provider.shutdown()


def check_partial_success(address: str) -> None:
    with grpc.insecure_channel(address) as channel:
        export, request = LogsServiceStub(channel).Export, ExportLogsServiceRequest()
        assert not export(request).HasField("partial_success")
        records = request.resource_logs.add().scope_logs.add().log_records
        for nanoseconds in (1, time.time_ns(), 2):
            records.add(time_unix_nano=nanoseconds)
        partial = export(request).partial_success
        assert partial.rejected_log_records == 2 and "too old" in partial.error_message, partial


def loki_push(labels: str, line: str) -> bytes:
    """Encodes a push of less than 128 bytes."""

    def field(number: int, content: bytes) -> bytes:
        return bytes([number << 3 | 2, len(content)]) + content

    now = int(time.time())
    seconds = bytes([8, *(now >> shift & 127 | 128 for shift in (0, 7, 14, 21)), now >> 28])
    return field(1, field(1, labels.encode()) + field(2, field(1, seconds) + field(2, line.encode())))


def check_pusher(addresses: dict[str, str]) -> None:
    stream = '{app="pusher"}'
    with grpc.insecure_channel(addresses["grpc"]) as channel:
        push = channel.unary_unary("/logproto.Pusher/Push")
        push(loki_push(stream, "of another tenant"), metadata=[("x-scope-orgid", "other")])
        push(loki_push(stream, "a" * 80), compression=grpc.Compression.Gzip)
        refused = push.future(loki_push('{größe="1"}', "x"))
        assert refused.code() == grpc.StatusCode.INVALID_ARGUMENT and "größe" in refused.details()
        code = channel.unary_unary("/tailwater.v1.Host/Info").future(b"").code()
        assert (code == grpc.StatusCode.UNIMPLEMENTED) == ("gossip" not in addresses), code
    queries.expect_lines(f"http://{addresses['http']}", stream, ["a" * 80])


def check(addresses: dict[str, str]) -> None:
    for compression in grpc.Compression:
        check_sdk(addresses, compression)
    check_partial_success(addresses["otlp-grpc"])
    check_pusher(addresses)


def main(binary: str) -> None:
    with serve(binary) as single:
        check(single)
    gossip = f"--gossip-listen={ANY_PORT}"
    with (
        tempfile.TemporaryDirectory() as store,
        serve(binary, gossip, f"--storage-url={store}") as ingester,
        serve(binary, gossip, f"--storage-url={store}", "--target=querier", f"--join={ingester['gossip']}") as querier,
    ):
        check(querier)


if __name__ == "__main__":
    main(sys.argv[1])
