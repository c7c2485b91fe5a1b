"""Requests and sockets with a credential."""

import json
import logging
from collections.abc import Mapping

from ._backoff import retry
from ._credential import Credential
from ._decode import Json
from ._endpoint import Endpoint, Parameters
from ._errors import NotFound, TailwaterError
from ._socket import Socket
from ._threads import in_thread

_log = logging.getLogger("tailwater")


class Api:
    """The server as one client sees it."""

    def __init__(self, endpoint: Endpoint, credential: Credential) -> None:
        self.endpoint = endpoint
        self._credential = credential

    async def get(self, path: str, parameters: Parameters | None = None, *, retry_for: float | None = None) -> Json:
        return await self._request(self.endpoint.address(path, parameters or {}), None, retry_for)

    async def post(self, path: str, body: Mapping[str, object], *, retry_for: float | None = None) -> Json:
        """Posts JSON. `retry_for` is in seconds, and by default the timeout of the client."""
        content = json.dumps(body, separators=(",", ":")).encode()
        return await self._request(self.endpoint.address(path, {}), content, retry_for)

    async def connect(self, path: str, parameters: Parameters) -> Socket:
        """Makes one attempt to open a socket, with a new ticket."""

        async def attempt(token: str | None) -> Socket:
            ticket = await self._ticket(token) if token else None
            address = self.endpoint.address(path, {**parameters, "ticket": ticket})
            return await Socket.open(self.endpoint, address, None if ticket else token)

        return await self._credential.use(attempt)

    async def _ticket(self, token: str) -> str | None:
        try:
            return str((await self._send(self.endpoint.address("/api/v1/ticket", {}), b"", token))["ticket"])
        except NotFound:
            # The server has no access control, but a proxy in front of it may want the token.
            return None

    async def _request(self, address: str, body: bytes | None, retry_for: float | None) -> Json:
        return await retry(
            lambda: self._credential.use(lambda token: self._send(address, body, token)),
            self.endpoint.timeout if retry_for is None else retry_for,
        )

    async def _send(self, address: str, body: bytes | None, token: str | None) -> Json:
        content = await in_thread(lambda: self.endpoint.send(address, body, token))
        try:
            document = json.loads(content or b"{}")
        except ValueError:
            document = None
        if not isinstance(document, dict):
            raise TailwaterError(f"the answer of {self.endpoint.url} is no JSON object", code="bad_response")
        for warning in document.get("warnings") or ():
            _log.warning("the server warns: %s", warning)
        return document
