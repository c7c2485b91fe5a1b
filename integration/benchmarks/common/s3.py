"""Gives Tailwater a bucket on loopback."""

import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .servers import LOOPBACK, pick_port, run_server

BUCKET_NAME = "logs"
KEY = "benchmark"


def make_s3_variables(port: int) -> dict[str, str]:
    """Returns the variables with which Tailwater uses the bucket of the S3 server at the port."""
    return {
        "TAILWATER_STORAGE_URL": f"s3://{BUCKET_NAME}",
        "TAILWATER_STORAGE_S3_ENDPOINT": f"http://{LOOPBACK}:{port}",
        "TAILWATER_STORAGE_S3_ALLOW_HTTP": "true",
        "TAILWATER_STORAGE_S3_FORCE_PATH_STYLE": "true",
        "TAILWATER_STORAGE_S3_REGION": "us-east-1",
        "TAILWATER_STORAGE_S3_ACCESS_KEY_ID": KEY,
        "TAILWATER_STORAGE_S3_SECRET_ACCESS_KEY": KEY,
    }


@contextmanager
def run_minio(program: Path, folder: Path) -> Iterator[dict[str, str]]:
    """Runs MinIO, and yields the variables with which Tailwater uses it."""
    (folder / "data" / BUCKET_NAME).mkdir(parents=True)
    port = pick_port()
    command = [str(program), "server", "--quiet", "--address", f"{LOOPBACK}:{port}", "data"]
    variables = {
        "MINIO_ROOT_USER": KEY,
        "MINIO_ROOT_PASSWORD": KEY,
        "MINIO_BROWSER": "off",
        "MINIO_UPDATE": "off",
        "HOME": str(folder),
    }
    ready_path = "/minio/health/cluster"
    with run_server("MinIO", command, folder, port, variables=variables, ready_path=ready_path, stop=signal.SIGTERM):
        yield make_s3_variables(port)
