"""The address of a server, and single HTTP requests to it."""

import http.client
import os
import ssl
import time
import urllib.error
import urllib.request
from collections.abc import Mapping
from http import HTTPStatus
from urllib.parse import urlencode, urlsplit

from . import _times
from ._errors import connection_error, response_error

Parameters = Mapping[str, str | float | None]

_DEFAULT_URL = "http://127.0.0.1:3100"


class Endpoint:
    """A server. Redirects are not followed, so the token reaches no other address."""

    def __init__(self, url: str | None, tenant: str | None, timeout: float, ca_file: str | None) -> None:
        url = url or os.environ.get("TAILWATER_ADDR") or os.environ.get("LOKI_ADDR") or _DEFAULT_URL
        parts = urlsplit(url)
        if parts.scheme not in {"http", "https"} or not parts.hostname or "@" in parts.netloc or parts.query:
            raise ValueError("the address must have the form http[s]://HOST[:PORT][/PREFIX]")
        self.url = f"{parts.scheme}://{parts.netloc}{parts.path.rstrip('/')}"
        self.timeout = timeout
        self.tls = ssl.create_default_context(cafile=ca_file) if parts.scheme == "https" else None
        self._tenant = tenant
        self._clock_offset = 0.0
        self._opener = urllib.request.OpenerDirector()
        self._opener.add_handler(urllib.request.ProxyHandler())
        self._opener.add_handler(urllib.request.HTTPHandler())
        if self.tls:
            self._opener.add_handler(urllib.request.HTTPSHandler(context=self.tls))

    def address(self, path: str, parameters: Parameters) -> str:
        query = urlencode({name: value for name, value in parameters.items() if value is not None})
        return f"{self.url}{path}?{query}" if query else self.url + path

    def headers(self, token: str | None) -> dict[str, str]:
        headers = {"User-Agent": "tailwater-python"}
        if token:
            headers["Authorization"] = f"Bearer {token}"
        if self._tenant:
            headers["X-Scope-OrgID"] = self._tenant
        return headers

    def server_time(self) -> float:
        """Returns the server's clock in Unix seconds. The value is up to a second behind."""
        return time.time() + self._clock_offset

    def send(self, address: str, body: bytes | None, token: str | None) -> bytes:
        """Sends a GET, or a POST if there is a body. Blocks until the response is complete."""
        request = urllib.request.Request(address, body, self.headers(token))  # noqa: S310
        if body is not None:
            request.add_header("Content-Type", "application/json")
        try:
            with self._opener.open(request, timeout=self.timeout) as response:
                if date := _times.parse_http_date(response.headers["Date"]):
                    self._clock_offset = date - time.time()
                content: bytes = response.read()
        except (OSError, http.client.HTTPException) as error:
            cause = error.reason if isinstance(error, urllib.error.URLError) else error
            raise connection_error(self.url, cause) from None
        if response.status >= HTTPStatus.MULTIPLE_CHOICES:
            raise response_error(response.status, content, response.headers["Retry-After"], token)
        return content
