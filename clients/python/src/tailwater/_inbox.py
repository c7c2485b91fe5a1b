"""The queue between a socket and user code.

The event loop fills it. One consumer empties it, on any thread: operations of a deque are atomic,
so a line that already waits costs no switch of threads.
"""

import asyncio
import enum
from collections import deque
from dataclasses import dataclass
from typing import Generic, TypeVar

from ._types import Missing

MAX_WAITING = 10_000

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Position:
    """A resume token, and for tails the query that it belongs to."""

    token: str | None
    query: str = ""


@dataclass(frozen=True, slots=True)
class Ending:
    """The warning before the end of a session."""

    seconds_remaining: int


class State(enum.Enum):
    """Results of an empty inbox."""

    WAIT = enum.auto()
    END = enum.auto()


class Inbox(Generic[T]):
    """Lines, reports and positions in the order of their arrival."""

    def __init__(self, position: Position) -> None:
        self.position = position
        """The position after the last frame that the consumer has taken completely."""
        self._loop = asyncio.get_running_loop()
        self._items: deque[T | Missing | Position] = deque()
        self._endings: deque[Ending] = deque(maxlen=1)
        self._changed = asyncio.Event()
        self._room = asyncio.Event()
        self._room.set()
        self._is_finished = False
        self._is_closed = False
        self._error: BaseException | None = None

    def put(self, items: list[T | Missing | Position]) -> None:
        if len(items) == 1 and isinstance(items[0], Position) and not self._items:
            # The token of a quiet tail advances even while nobody iterates.
            self.position = items[0]
        elif items:
            self._items.extend(items)
            self._changed.set()

    def warn(self, ending: Ending) -> None:
        """Puts a warning ahead of the lines. Behind a backlog, it would be too late to extend."""
        self._endings.append(ending)
        self._changed.set()

    def finish(self, error: BaseException | None) -> None:
        """Ends the inbox after what waits in it."""
        self._error = error
        self._is_finished = True
        self._changed.set()

    def close(self) -> None:
        """Ends the inbox at once, from any thread."""
        self._is_closed = True

    async def wait_for_room(self) -> None:
        """Waits until the inbox is not full, or until `release`."""
        if len(self._items) >= MAX_WAITING:
            self._room.clear()
            # The consumer may have made room before it could see the cleared flag.
            if len(self._items) >= MAX_WAITING:
                await self._room.wait()
            self._room.set()

    def release(self) -> None:
        self._room.set()

    async def wait(self) -> None:
        """Waits until `take` has something to return."""
        while not (self._items or self._endings or self._is_finished):
            self._changed.clear()
            await self._changed.wait()

    def take(self) -> T | Missing | Ending | State:
        """Returns the next item, or raises the error that ended the inbox."""
        if self._is_closed:
            return State.END
        # This is read first, because the last items may arrive during the call.
        is_finished = self._is_finished
        if self._endings:
            return self._endings.popleft()
        self._pass_positions()
        if self._items and not isinstance(item := self._items[0], Position):
            self._drop_first()
            self._pass_positions()
            return item
        if not is_finished:
            return State.WAIT
        error, self._error = self._error, None
        if error:
            raise error
        return State.END

    def _pass_positions(self) -> None:
        while self._items and isinstance(item := self._items[0], Position):
            self.position = item
            self._drop_first()

    def _drop_first(self) -> None:
        self._items.popleft()
        if len(self._items) < MAX_WAITING and not self._room.is_set():
            self._loop.call_soon_threadsafe(self._room.set)
