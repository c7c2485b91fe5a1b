"""Iteration over a reader, blocking and with asyncio. Callbacks run in the code that iterates."""

import inspect
import logging
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Generic, TypeVar

from ._inbox import Ending, State
from ._reader import Reader
from ._threads import run
from ._types import Missing

_log = logging.getLogger("tailwater")

T = TypeVar("T")


class _Consumer(Generic[T]):
    on_missing: Callable[[Missing], object] | None = None
    """Is called at the place of lost lines. Without it, they are logged as a warning."""

    def __init__(self, reader: Reader[T]) -> None:
        self._reader = reader

    def _notify(self, event: Missing | Ending) -> object:
        if isinstance(event, Ending):
            return self._notify_ending(event.seconds_remaining)
        if self.on_missing:
            return self.on_missing(event)
        _log.warning("lines are missing: %s", event)
        return None

    def _notify_ending(self, seconds_remaining: int) -> object:  # noqa: ARG002
        return None


class Iteration(_Consumer[T]):
    """Lines for `for` and `next`. Leaving a loop closes the socket."""

    def __iter__(self) -> Iterator[T]:
        try:
            while (item := self._next()) is not None:
                yield item
        finally:
            self.close()

    def __next__(self) -> T:
        if (item := self._next()) is None:
            raise StopIteration
        return item

    def _next(self) -> T | None:
        inbox = self._reader.inbox
        while True:
            item = inbox.take()
            if isinstance(item, State):
                if item is State.END:
                    return None
                run(inbox.wait())
            elif isinstance(item, Missing | Ending):
                self._notify(item)
            else:
                return item

    def close(self) -> None:
        """Closes the socket and ends the iteration, from any thread. A session keeps running."""
        # This must not block: the garbage collector may end a loop on the background thread.
        self._reader.cancel()


class AsyncIteration(_Consumer[T]):
    """Lines for `async for` and `anext`. Leaving a loop closes the socket."""

    async def __aiter__(self) -> AsyncIterator[T]:
        try:
            while (item := await self._next()) is not None:
                yield item
        finally:
            self._reader.cancel()

    async def __anext__(self) -> T:
        if (item := await self._next()) is None:
            raise StopAsyncIteration
        return item

    async def _next(self) -> T | None:
        inbox = self._reader.inbox
        while True:
            item = inbox.take()
            if isinstance(item, State):
                if item is State.END:
                    return None
                await inbox.wait()
            elif isinstance(item, Missing | Ending):
                if inspect.isawaitable(result := self._notify(item)):
                    await result
            else:
                return item

    async def close(self) -> None:
        """Closes the socket and ends the iteration. A session keeps running."""
        await self._reader.close()
