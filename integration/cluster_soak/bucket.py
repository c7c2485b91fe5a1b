"""The objects in MinIO, as an operator's S3 client sees them. Each store is a prefix of one bucket."""

import asyncio
import hashlib
import hmac
import http.client
import time
import urllib.parse
from collections.abc import Mapping
from contextlib import closing
from xml.etree import ElementTree

from benchmarks.common.s3 import BUCKET_NAME, KEY

from .members import StuckError

TIMEOUT_SECONDS = 60
UNSIGNED = "UNSIGNED-PAYLOAD"


class Bucket:
    def __init__(self, variables: Mapping[str, str]) -> None:
        self._host = urllib.parse.urlsplit(variables["TAILWATER_STORAGE_S3_ENDPOINT"]).netloc
        self._region = variables["TAILWATER_STORAGE_S3_REGION"]

    async def keys(self, prefix: str) -> list[str]:
        keys: list[str] = []
        while True:
            parameters = {"prefix": prefix, "marker": keys[-1] if keys else ""}
            listing = await asyncio.to_thread(self._send, "GET", "", parameters)
            page = ElementTree.fromstring(listing or b"")
            keys += [key.text for key in page.iterfind("{*}Contents/{*}Key") if key.text]
            if page.findtext("{*}IsTruncated") != "true":
                return keys

    async def read(self, key: str) -> bytes | None:
        return await asyncio.to_thread(self._send, "GET", key, {})

    async def write(self, key: str, content: bytes | None) -> None:
        """Without content, it deletes the object."""
        await asyncio.to_thread(self._send, "DELETE" if content is None else "PUT", key, {}, content)

    def _send(self, method: str, key: str, parameters: Mapping[str, str], body: bytes | None = None) -> bytes | None:
        """Returns None if the object does not exist."""
        path = urllib.parse.quote(f"/{BUCKET_NAME}/{key}")
        query = urllib.parse.urlencode(sorted(parameters.items()), quote_via=urllib.parse.quote)
        with closing(http.client.HTTPConnection(self._host, timeout=TIMEOUT_SECONDS)) as connection:
            connection.request(method, f"{path}?{query}", body, self._sign(method, path, query))
            response = connection.getresponse()
            content = response.read()

        if response.status == 404 and b"NoSuchKey" in content:
            return None
        if response.status >= 300:
            raise StuckError(f"MinIO answers {method} {path} with {response.status} {content[:300]!r}")
        return content

    def _sign(self, method: str, path: str, query: str) -> dict[str, str]:
        """Returns the headers of a request with AWS Signature Version 4."""
        now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        headers = {"host": self._host, "x-amz-content-sha256": UNSIGNED, "x-amz-date": now}
        names = ";".join(headers)
        lines = [method, path, query, *(f"{name}:{value}" for name, value in headers.items()), "", names, UNSIGNED]
        digest = hashlib.sha256("\n".join(lines).encode()).hexdigest()
        scope = f"{now[:8]}/{self._region}/s3/aws4_request"

        signature = f"AWS4{KEY}".encode()
        for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{digest}"]:
            signature = hmac.digest(signature, part.encode(), "sha256")
        fields = f"Credential={KEY}/{scope}, SignedHeaders={names}, Signature={signature.hex()}"
        return headers | {"authorization": f"AWS4-HMAC-SHA256 {fields}"}
