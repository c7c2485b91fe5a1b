"""One WebSocket connection, which notices a silent link."""

import asyncio
import contextlib
import logging
from typing import Any

from websockets.asyncio.client import ClientConnection, connect
from websockets.exceptions import ConnectionClosed, InvalidStatus, WebSocketException

from ._endpoint import Endpoint
from ._errors import connection_error, response_error

# Seconds without a byte after which a link counts as lost. The server pings every second.
_MIN_SILENCE = 2.0
_MAX_SILENCE = 10.0

# The debug messages of `websockets` contain addresses and headers. This logger is outside the
# hierarchy, so no configuration enables it.
_NO_LOG = logging.Logger("tailwater.socket", logging.CRITICAL + 1)  # noqa: LOG001


class ClosedError(Exception):
    """The end of a connection. `code` is None if no close frame has arrived."""

    def __init__(self, code: int | None, reason: str) -> None:
        super().__init__(reason)
        self.code = code
        self.reason = reason


class _RefusedError(Exception):
    def __init__(self, cause: InvalidStatus) -> None:
        super().__init__()
        self.response = cause.response


class _Connection(ClientConnection):
    last_received = 0.0

    def data_received(self, data: bytes) -> None:
        # Pings are visible only here. Own pings would not do: their answers wait behind the lines
        # that a slow consumer has not read.
        self.last_received = self.loop.time()
        super().data_received(data)

    async def handshake(self, *args: Any, **kwargs: Any) -> None:  # noqa: ANN401
        try:
            await super().handshake(*args, **kwargs)
        except InvalidStatus as error:
            # `connect` would follow a redirect with the same headers.
            raise _RefusedError(error) from None


class Socket:
    """A connection that carries text frames."""

    def __init__(self, connection: _Connection, silence: float) -> None:
        self._connection = connection
        self._silence = silence
        self._watchdog: asyncio.TimerHandle | None = None

    @classmethod
    async def open(cls, endpoint: Endpoint, address: str, token: str | None) -> "Socket":
        try:
            connection = await connect(
                "ws" + address.removeprefix("http"),
                additional_headers=endpoint.headers(token),
                user_agent_header=None,
                ssl=endpoint.tls,
                open_timeout=endpoint.timeout,
                close_timeout=0.25,
                ping_interval=None,
                max_size=None,
                max_queue=4,
                logger=_NO_LOG,
                create_connection=_Connection,
            )
        except _RefusedError as error:
            response = error.response
            retry_after = next(iter(response.headers.get_all("Retry-After")), None)
            raise response_error(response.status_code, bytes(response.body), retry_after, token) from None
        except (OSError, EOFError, asyncio.TimeoutError, WebSocketException) as error:
            raise connection_error(endpoint.url, error) from None
        assert isinstance(connection, _Connection)  # noqa: S101
        return cls(connection, min(max(endpoint.timeout, _MIN_SILENCE), _MAX_SILENCE))

    async def receive(self) -> str | bytes:
        """Returns the next frame. Silence counts only while this call waits."""
        self._watchdog = self._connection.loop.call_later(self._silence, self._check_silence)
        try:
            return await self._connection.recv()
        except ConnectionClosed as error:
            if error.rcvd is None:
                raise ClosedError(None, "the connection is lost") from None
            raise ClosedError(error.rcvd.code, error.rcvd.reason) from None
        finally:
            self._watchdog.cancel()

    async def receive_within(self, seconds: float) -> str | bytes:
        """Before Python 3.12, `asyncio.wait_for` drops a cancellation that meets the result."""
        receiving = asyncio.create_task(self.receive())
        try:
            await asyncio.wait([receiving], timeout=seconds)
        finally:
            was_waiting = receiving.cancel()
        if was_waiting:
            raise asyncio.TimeoutError
        return receiving.result()

    def _check_silence(self) -> None:
        loop = self._connection.loop
        left = self._connection.last_received + self._silence - loop.time()
        if left > 0:
            self._watchdog = loop.call_later(left, self._check_silence)
        else:
            self.abort()

    async def send(self, text: str) -> None:
        """Sends a frame. A lost connection is reported by `receive`."""
        with contextlib.suppress(ConnectionClosed):
            await self._connection.send(text)

    async def close(self) -> None:
        try:
            await self._connection.close()
        finally:
            self.abort()

    def abort(self) -> None:
        self._connection.transport.abort()
