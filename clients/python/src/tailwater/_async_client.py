"""The client for asyncio."""

from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager

from . import _marks, _push, _queries, _sessions
from ._api import Api
from ._core import Core
from ._credential import Credential, TokenFunction
from ._endpoint import Endpoint
from ._pusher import AsyncPusher
from ._stream import AsyncStream
from ._tail import AsyncTail
from ._times import Time
from ._types import Agent, Entry, Filters, Line, Series, Session


class AsyncClient:
    """The methods of `Client` as coroutines. `token` may also be a coroutine function."""

    def __init__(
        self,
        token: str | TokenFunction | None = None,
        url: str | None = None,
        *,
        tenant: str | None = None,
        timeout: float = 30.0,
        ca_file: str | None = None,
    ) -> None:
        self._api = Api(Endpoint(url, tenant, timeout, ca_file), Credential(token))
        self._core = Core(self._api)

    async def stream(
        self,
        agent_id: str | None = None,
        timeout: int = 300,
        filters: Filters | None = None,
        *,
        selector: str | None = None,
        reason: str | None = None,
        history_seconds: int = 0,
        wait: bool = False,
    ) -> AsyncStream:
        opening = self._core.stream(
            agent_id, timeout, filters, selector=selector, reason=reason, history_seconds=history_seconds, wait=wait
        )
        return AsyncStream(await opening)

    async def join(self, session_id: str) -> AsyncStream:
        return AsyncStream(await self._core.join(session_id))

    async def sessions(self) -> list[Session]:
        return await _sessions.running(self._api)

    async def agents(self) -> list[Agent]:
        return await _sessions.agents(self._api)

    async def tail(
        self, query: str, *, start: Time | None = None, limit: int = 100, delay_for: int = 0, resume: str | None = None
    ) -> AsyncTail:
        return AsyncTail(await self._core.tail(query, start, limit, delay_for, resume))

    async def query(
        self,
        query: str,
        *,
        start: Time | None = None,
        end: Time | None = None,
        limit: int | None = None,
        direction: str = "backward",
    ) -> AsyncIterator[Line]:
        pages = _queries.Pages(self._api, query, start=start, end=end, limit=limit, direction=direction)
        while (page := await pages.next()) is not None:
            for line in page:
                yield line

    async def metrics(
        self, query: str, *, start: Time | None = None, end: Time | None = None, step: float | None = None
    ) -> list[Series]:
        return await _queries.metrics(self._api, query, start, end, step)

    async def labels(self, *, start: Time | None = None, end: Time | None = None) -> list[str]:
        return await _queries.labels(self._api, start, end)

    async def label_values(self, name: str, *, start: Time | None = None, end: Time | None = None) -> list[str]:
        return await _queries.label_values(self._api, name, start, end)

    async def mark(self) -> str:
        return await _marks.mark(self._api)

    async def expect(
        self, query: str, *, after: str | None = None, within: float = 30.0, count: int = 1, none: bool = False
    ) -> list[Line]:
        expectation = _marks.Expectation(query, within, count, none)
        return expectation.judge(await expectation.read(self._api, after))

    @asynccontextmanager
    async def expecting(
        self, query: str, *, within: float = 30.0, count: int = 1, none: bool = False
    ) -> AsyncIterator[list[Line]]:
        expectation = _marks.Expectation(query, within, count, none)
        after = await self.mark()
        lines: list[Line] = []
        yield lines
        lines += expectation.judge(await expectation.read(self._api, after))

    async def push(self, labels: dict[str, str], entries: Iterable[Entry | str]) -> None:
        await _push.send(self._api, labels, _push.encode_all(entries))

    async def pusher(
        self, labels: dict[str, str], *, max_batch: int = 1000, max_wait: float = 1.0, max_buffered: int = 100_000
    ) -> AsyncPusher:
        return await self._core.pusher(labels, max_batch, max_wait, max_buffered)

    async def close(self) -> None:
        await self._core.close()

    async def __aenter__(self) -> "AsyncClient":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def __repr__(self) -> str:
        return f"AsyncClient(url={self._api.endpoint.url!r})"
