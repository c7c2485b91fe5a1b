"""The task behind a tail or session: it reads, reconnects and sends changes.

* The inbox survives a lost connection, and the next one resumes after the last frame in it. So the
  consumer sees no gap and no repeat.
* One change is in flight at a time. It is sent on every new connection until it has an answer.
* Reading pauses at a full inbox, except while a change waits for its answer. The answer is behind
  the lines in the socket's buffers, and the consumer may be the one who waits for it.
"""

import abc
import asyncio
import json
import logging
import math
from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Generic, TypeVar

from websockets.frames import CloseCode

from ._api import Api
from ._backoff import Backoff, retry
from ._errors import TRANSIENT, AuthError, TailwaterError, Unavailable
from ._inbox import Inbox, Position
from ._socket import ClosedError, Socket

# The server closes the socket after a longer message.
_MAX_CHANGE_BYTES = 64 * 1024

_log = logging.getLogger("tailwater")

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class _Change:
    text: str
    answer: asyncio.Future[TailwaterError | None]


class Reader(abc.ABC, Generic[T]):
    """The part that tails and sessions share. Subclasses know addresses and frames."""

    task: asyncio.Task[None]

    def __init__(self, api: Api, position: Position) -> None:
        self.inbox: Inbox[T] = Inbox(position)
        self._api = api
        self._position = position
        self._loop = asyncio.get_running_loop()
        self._socket: Socket | None = None
        self._changes: deque[_Change] = deque()
        self._is_change_sent = False
        # An accepted change that no token covers yet. Resuming would undo it.
        self._uncovered: _Change | None = None

    @abc.abstractmethod
    async def _connect(self) -> Socket:
        """Makes one attempt to connect at `_position`."""

    @abc.abstractmethod
    def _handle(self, frame: str | bytes) -> None:
        """Puts the content of a frame into the inbox."""

    async def _connect_first(self) -> Socket:
        return await self._connect()

    def _is_end(self, closed: ClosedError) -> bool:  # noqa: ARG002
        """Tells whether the server has closed the socket because nothing more will come."""
        return False

    def _seconds_left(self) -> float:
        """Returns for how long reconnecting is of use."""
        return math.inf

    async def _give_up(self, error: TailwaterError) -> None:
        """Handles the last failure of reconnecting. Returning makes it a normal end."""
        raise error

    async def open(self) -> None:
        """Connects and starts the task. A wrong address fails here, after the client's timeout."""
        self._socket = await retry(self._connect_first, self._api.endpoint.timeout)
        self.task = asyncio.create_task(self._run(), name="tailwater-reader")
        self.task.add_done_callback(self._finish)

    def cancel(self) -> None:
        """Ends the reader from any thread, without waiting."""
        self.inbox.close()
        if not self.task.done():
            self._loop.call_soon_threadsafe(self.task.cancel)

    async def close(self) -> None:
        self.cancel()
        await asyncio.wait([self.task])

    async def change(self, message: Mapping[str, object]) -> None:
        """Sends a change and waits for its answer. Cancelling the call does not withdraw it."""
        text = json.dumps(message)
        if len(text) > _MAX_CHANGE_BYTES:
            raise TailwaterError("the filter or query is longer than 64 KiB", code="bad_request")
        if self.task.done():
            raise _ended()
        change = _Change(text, self._loop.create_future())
        self._changes.append(change)
        self.inbox.release()
        await self._send_change()
        if error := await change.answer:
            raise error

    def _answer(self, error: TailwaterError | None) -> None:
        """Completes the change that is in flight."""
        if not self._is_change_sent:
            return
        self._is_change_sent = False
        change = self._changes.popleft()
        if error is None:
            self._uncovered = change
        if not change.answer.done():
            change.answer.set_result(error)

    def _advance(self, position: Position) -> Position:
        self._position = position
        self._uncovered = None
        return position

    async def _send_change(self) -> None:
        if self._socket and self._changes and not self._is_change_sent:
            self._is_change_sent = True
            await self._socket.send(self._changes[0].text)

    async def _run(self) -> None:
        backoff = Backoff()
        while self._socket:
            closed = await self._read(self._socket)
            if self._is_end(closed):
                return
            error = close_error(closed)
            if not isinstance(error, Unavailable):
                raise error
            # An error of the server may repeat right after each handshake.
            if closed.code != CloseCode.INTERNAL_ERROR:
                backoff = Backoff()
            self._socket = await self._reconnect(error, backoff)

    async def _read(self, socket: Socket) -> ClosedError:
        try:
            while True:
                await self._send_change()
                if not self._changes:
                    await self.inbox.wait_for_room()
                self._handle(await socket.receive())
        except ClosedError as closed:
            return closed
        finally:
            self._socket = None
            self._is_change_sent = False
            if self._uncovered:
                self._changes.appendleft(self._uncovered)
                self._uncovered = None
            await socket.close()

    async def _reconnect(self, error: TailwaterError, backoff: Backoff) -> Socket | None:
        while True:
            _log.info("reconnecting: %s", error)
            # The pause is not shortened to nothing: an extension may have been missed.
            await asyncio.sleep(min(backoff.after(error), max(self._seconds_left(), 0.5)))
            try:
                return await self._connect()
            except TailwaterError as failure:
                error = failure
            if not isinstance(error, TRANSIENT) or self._seconds_left() <= 0:
                await self._give_up(error)
                return None

    def _finish(self, task: asyncio.Task[None]) -> None:
        # The socket is still open if the task was cancelled before its first step.
        if self._socket:
            self._socket.abort()
        error = None if task.cancelled() else task.exception()
        self.inbox.finish(error)
        for change in self._changes:
            if not change.answer.done():
                change.answer.set_result(error if isinstance(error, TailwaterError) else _ended())


def close_error(closed: ClosedError) -> TailwaterError:
    """Returns the error of a closed socket. It is `Unavailable` if reconnecting may help."""
    if closed.code == CloseCode.POLICY_VIOLATION:
        return AuthError(closed.reason, code="token_expired" if "expired" in closed.reason else "token_revoked")
    if closed.code == CloseCode.MESSAGE_TOO_BIG:
        return TailwaterError(closed.reason or "a message is too large", code="too_large")
    return Unavailable(closed.reason or "the server has closed the connection", code="no_connection")


def _ended() -> TailwaterError:
    return TailwaterError("the tail or session has ended", code="closed")
