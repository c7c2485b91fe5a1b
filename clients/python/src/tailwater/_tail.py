"""Tails: the frames of `/loki/api/v1/tail`."""

import asyncio
import json

from websockets.frames import CloseCode

from . import _decode
from ._api import Api
from ._endpoint import Parameters
from ._errors import TailwaterError, connection_error
from ._inbox import Position
from ._iteration import AsyncIteration
from ._reader import Reader, close_error
from ._socket import ClosedError, Socket
from ._types import Line, Missing


class TailReader(Reader[Line]):
    """A tail. A resume token is valid only with the query that was in force at its frame."""

    def __init__(self, api: Api, query: str, resume: str | None, options: Parameters) -> None:
        super().__init__(api, Position(resume, query))
        self._query = query
        self._options = options

    async def set_query(self, query: str) -> None:
        await self.change({"type": "set_query", "query": query})

    async def _connect(self) -> Socket:
        self._query = self._position.query
        parameters = {"query": self._query, "resume": self._position.token or "true"}
        # Ledger frames carry tokens while no line comes.
        extensions = {"ledger": "true", "set_query": "true"}
        return await self._api.connect("/loki/api/v1/tail", {**self._options, **parameters, **extensions})

    async def _connect_first(self) -> Socket:
        """Waits for the first token, so that a cut loses no line that is pushed from now on."""
        endpoint = self._api.endpoint
        socket = await self._connect()
        try:
            self._handle(await socket.receive_within(endpoint.timeout))
        except BaseException as error:
            socket.abort()
            if isinstance(error, asyncio.TimeoutError):
                raise connection_error(endpoint.url, error) from None
            if not isinstance(error, ClosedError):
                raise
            # The server refuses some queries only after the handshake.
            if error.code == CloseCode.INTERNAL_ERROR:
                raise TailwaterError(error.reason, code="tail_refused") from None
            raise close_error(error) from None
        return socket

    def _handle(self, frame: str | bytes) -> None:
        data = json.loads(frame)
        items: list[Line | Missing | Position] = [
            _decode.dropped_entry(entry) for entry in data.get("dropped_entries") or ()
        ]
        for stream in data.get("streams") or ():
            items += _decode.lines(stream)
        if "query" in data:
            self._query = data["query"]
            self._answer(None)
        elif "error" in data:
            self._answer(TailwaterError(data["error"], code="bad_request"))
        if token := data.get("resume"):
            items.append(self._advance(Position(token, self._query)))
        self.inbox.put(items)


class AsyncTail(AsyncIteration[Line]):
    """The lines of a query, live. See `Tail`."""

    _reader: TailReader

    @property
    def resume_token(self) -> str | None:
        return self._reader.inbox.position.token

    @property
    def query(self) -> str:
        return self._reader.inbox.position.query

    async def set_query(self, query: str) -> None:
        await self._reader.set_query(query)

    async def __aenter__(self) -> "AsyncTail":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
