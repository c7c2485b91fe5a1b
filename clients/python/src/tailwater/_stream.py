"""Sessions for asyncio."""

from collections.abc import Callable

from ._iteration import AsyncIteration
from ._session_reader import SessionReader
from ._types import Filters, LogMessage, Session


class AsyncStream(AsyncIteration[LogMessage]):
    """The lines of a session. See `Stream`. Callbacks may be coroutine functions."""

    _reader: SessionReader
    on_ending: Callable[[int], object] | None = None

    @property
    def session(self) -> Session:
        return self._reader.session

    @property
    def end_reason(self) -> str | None:
        return self._reader.end_reason

    async def set_filter(self, filters: Filters) -> None:
        await self._reader.set_filter(filters)

    async def extend(self, timeout: int = 300) -> Session:
        return await self._reader.extend(timeout)

    async def stop(self) -> None:
        await self._reader.stop()

    async def __aenter__(self) -> "AsyncStream":
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        await self._reader.exit(is_failing=kind is not None)

    def _notify_ending(self, seconds_remaining: int) -> object:
        return self.on_ending(seconds_remaining) if self.on_ending else None
