"""The state of a client: its server, and what it has opened."""

import asyncio
import weakref
from typing import Any, TypeVar

from . import _sessions, _times
from ._api import Api
from ._pusher import AsyncPusher
from ._reader import Reader
from ._session_reader import SessionReader
from ._tail import TailReader
from ._times import Time
from ._types import Filters

R = TypeVar("R", bound=Reader[Any])


class Core:
    """The part that `Client` and `AsyncClient` share."""

    def __init__(self, api: Api) -> None:
        self.api = api
        # The event loop holds tasks only weakly, and a paused reader waits for no timer or socket.
        self._readers: set[Reader[Any]] = set()
        self._pushers: weakref.WeakSet[AsyncPusher] = weakref.WeakSet()

    async def stream(
        self,
        agent_id: str | None,
        seconds: int,
        filters: Filters | None,
        *,
        selector: str | None,
        reason: str | None,
        history_seconds: int,
        wait: bool,
    ) -> SessionReader:
        fields = {
            "agent_id": agent_id,
            "selector": selector,
            "timeout_seconds": seconds,
            "filters": filters,
            "reason": reason,
            "history_seconds": history_seconds,
            "wait": wait,
        }
        return await self._open(SessionReader(self.api, await _sessions.start(self.api, fields), is_joined=False))

    async def join(self, session_id: str) -> SessionReader:
        return await self._open(SessionReader(self.api, await _sessions.get(self.api, session_id), is_joined=True))

    async def tail(self, query: str, start: Time | None, limit: int, delay_for: int, resume: str | None) -> TailReader:
        # A resumed tail keeps its delay if the parameter is left out.
        options = {"start": _times.to_parameter(start), "limit": limit, "delay_for": delay_for or None}
        return await self._open(TailReader(self.api, query, resume, options))

    async def pusher(self, labels: dict[str, str], max_batch: int, max_wait: float, max_buffered: int) -> AsyncPusher:
        pusher = AsyncPusher(self.api, labels, max_batch, max_wait, max_buffered)
        self._pushers.add(pusher)
        return pusher

    async def close(self) -> None:
        closing = [reader.close() for reader in self._readers] + [pusher.close() for pusher in self._pushers]
        for result in await asyncio.gather(*closing, return_exceptions=True):
            if result is not None:
                raise result

    async def _open(self, reader: R) -> R:
        await reader.open()
        self._readers.add(reader)
        reader.task.add_done_callback(lambda _: self._readers.discard(reader))
        return reader
