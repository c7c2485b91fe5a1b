"""A minimal S3 server on loopback that serves the folder of a local store, with a delay per request.

Writes and deletions stay in memory, so the folder never changes. Signatures are not checked. The
kernel copies the content of files, so the server takes little processor time from the one measured.
"""

import email.utils
import threading
import time
import urllib.parse
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from xml.sax.saxutils import escape

from ..common.s3 import BUCKET_NAME
from ..common.servers import LOOPBACK
from .asking import Traffic

# Time without a request after which a client counts as quiet, and the longest wait for that.
QUIET_SECONDS = 0.2
MAX_QUIET_WAIT_SECONDS = 30


@dataclass(frozen=True)
class StoredObject:
    content: Path | bytes
    size: int
    modified_nanos: int

    @property
    def etag(self) -> str:
        return f'"{self.modified_nanos:x}-{self.size:x}"'


class Bucket(ThreadingHTTPServer):
    request_queue_size = 1024

    def __init__(self, folder: Path, delay_seconds: float) -> None:
        super().__init__((LOOPBACK, 0), Handler)
        self.delay_seconds = delay_seconds
        self.lock = threading.Lock()
        self.traffic = Traffic(0, 0)
        self.objects = {
            file.relative_to(folder).as_posix(): StoredObject(file, file.stat().st_size, file.stat().st_mtime_ns)
            for file in folder.rglob("*")
            if file.is_file()
        }

    def count(self, requests: int, fetched_bytes: int) -> None:
        with self.lock:
            self.traffic = Traffic(self.traffic.requests + requests, self.traffic.fetched_bytes + fetched_bytes)

    def take_traffic(self) -> Traffic:
        """Waits until the client is quiet, and returns the traffic since the last call."""
        deadline = time.monotonic() + MAX_QUIET_WAIT_SECONDS
        seen = None
        while seen != self.traffic and time.monotonic() < deadline:
            seen = self.traffic
            time.sleep(QUIET_SECONDS + self.delay_seconds)
        with self.lock:
            traffic = self.traffic
            self.traffic = Traffic(0, 0)
        return traffic

    def listing(self, query: dict[str, str]) -> bytes:
        """Answers ListObjectsV2, in one page."""
        prefix = query.get("prefix", "")
        delimiter = query.get("delimiter")
        with self.lock:
            objects = sorted(self.objects.items())
        elements: dict[str, str] = {}
        folders: dict[str, str] = {}
        for key, stored in objects:
            if not key.startswith(prefix) or key <= query.get("start-after", ""):
                continue
            rest = key.removeprefix(prefix)
            if delimiter and delimiter in rest:
                folder = prefix + rest.partition(delimiter)[0] + delimiter
                folders[folder] = f"<CommonPrefixes><Prefix>{escape(folder)}</Prefix></CommonPrefixes>"
                continue
            modified = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(stored.modified_nanos / 1e9))
            elements[key] = (
                f"<Contents><Key>{escape(key)}</Key><Size>{stored.size}</Size>"
                f"<LastModified>{modified}</LastModified><ETag>{stored.etag}</ETag></Contents>"
            )
        return f"<ListBucketResult>{''.join([*elements.values(), *folders.values()])}</ListBucketResult>".encode()


def byte_range(header: str, size: int) -> range:
    """Reads `bytes=FIRST-LAST`, `bytes=FIRST-` and `bytes=-COUNT`."""
    first, last = header.removeprefix("bytes=").split("-")
    if not first:
        return range(max(0, size - int(last)), size)
    return range(int(first), min(size, int(last) + 1) if last else size)


class Handler(BaseHTTPRequestHandler):
    server: Bucket
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self) -> None:
        # A query that has enough lines abandons its other requests.
        with suppress(ConnectionError):
            super().handle()

    def log_message(self, format: str, *args: object) -> None:
        pass

    def admit(self) -> str:
        """Counts and delays the request, and returns its key."""
        self.server.count(requests=1, fetched_bytes=0)
        time.sleep(self.server.delay_seconds)
        path = urllib.parse.unquote(urllib.parse.urlsplit(self.path).path)
        return path.removeprefix(f"/{BUCKET_NAME}").removeprefix("/")

    def begin_response(self, status: HTTPStatus, length: int = 0, headers: dict[str, str] | None = None) -> None:
        self.send_response_only(status)
        self.send_header("Content-Length", str(length))
        for name, value in (headers or {}).items():
            self.send_header(name, value)
        self.end_headers()

    def send_object(self, stored: StoredObject) -> None:
        headers = {
            "ETag": stored.etag,
            "Last-Modified": email.utils.formatdate(stored.modified_nanos / 1e9, usegmt=True),
        }
        status = HTTPStatus.OK
        span = range(stored.size)
        if "Range" in self.headers:
            span = byte_range(self.headers["Range"], stored.size)
            status = HTTPStatus.PARTIAL_CONTENT if span else HTTPStatus.REQUESTED_RANGE_NOT_SATISFIABLE
            headers["Content-Range"] = f"bytes {span.start}-{span.stop - 1}/{stored.size}"
        self.begin_response(status, len(span), headers)
        if self.command == "HEAD" or not span:
            return
        self.server.count(requests=0, fetched_bytes=len(span))
        if isinstance(stored.content, bytes):
            self.wfile.write(stored.content[span.start : span.stop])
        else:
            with stored.content.open("rb") as file:
                self.connection.sendfile(file, span.start, len(span))

    def do_GET(self) -> None:
        key = self.admit()
        stored = self.server.objects.get(key)
        if not key:
            listing = self.server.listing(dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(self.path).query)))
            self.send_object(StoredObject(listing, len(listing), time.time_ns()))
        elif stored is None:
            self.begin_response(HTTPStatus.NOT_FOUND)
        elif self.headers["If-None-Match"] == stored.etag:
            self.begin_response(HTTPStatus.NOT_MODIFIED)
        else:
            self.send_object(stored)

    def do_HEAD(self) -> None:
        self.do_GET()

    def do_PUT(self) -> None:
        content = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        key = self.admit()
        written = StoredObject(content, len(content), time.time_ns())
        with self.server.lock:
            current = self.server.objects.get(key)
            if current is None:
                is_allowed = "If-Match" not in self.headers
            else:
                is_allowed = "If-None-Match" not in self.headers and self.headers["If-Match"] in (None, current.etag)
            if is_allowed:
                self.server.objects[key] = written
        if is_allowed:
            self.begin_response(HTTPStatus.OK, headers={"ETag": written.etag})
        else:
            self.begin_response(HTTPStatus.PRECONDITION_FAILED)

    def do_DELETE(self) -> None:
        key = self.admit()
        with self.server.lock:
            self.server.objects.pop(key, None)
        self.begin_response(HTTPStatus.NO_CONTENT)


@contextmanager
def serve_folder(folder: Path, delay_seconds: float) -> Iterator[Bucket]:
    with Bucket(folder, delay_seconds) as bucket:
        threading.Thread(target=bucket.serve_forever, kwargs={"poll_interval": 0.1}, daemon=True).start()
        try:
            yield bucket
        finally:
            bucket.shutdown()
