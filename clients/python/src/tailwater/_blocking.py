"""Blocking forms of streams, tails and pushers."""

from collections.abc import Callable

from ._iteration import Iteration
from ._pusher import AsyncPusher
from ._session_reader import SessionReader
from ._tail import TailReader
from ._threads import run
from ._types import Entry, Filters, Line, LogMessage, Session


class Stream(Iteration[LogMessage]):
    """The lines of a session. Leaving `with` stops the session, unless it was joined."""

    _reader: SessionReader
    on_ending: Callable[[int], object] | None = None
    """Is called with the remaining seconds before the session ends."""

    @property
    def session(self) -> Session:
        """The session as last received. Its end and status are kept current, its counts are not."""
        return self._reader.session

    @property
    def end_reason(self) -> str | None:
        """`timeout`, `stopped` or `revoked`, or None while the session runs."""
        return self._reader.end_reason

    def set_filter(self, filters: Filters) -> None:
        """Replaces the filter, and returns once the server has switched.

        Lines from before the switch may still wait for the loop.
        """
        run(self._reader.set_filter(filters))

    def extend(self, timeout: int = 300) -> Session:
        """Moves the end to `timeout` seconds from now."""
        return run(self._reader.extend(timeout))

    def stop(self) -> None:
        """Ends the session for all viewers. The iteration ends after the lines that wait."""
        run(self._reader.stop())

    def __enter__(self) -> "Stream":
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        run(self._reader.exit(is_failing=kind is not None))

    def _notify_ending(self, seconds_remaining: int) -> object:
        return self.on_ending(seconds_remaining) if self.on_ending else None


class Tail(Iteration[Line]):
    """The lines of a query, live."""

    _reader: TailReader

    @property
    def resume_token(self) -> str | None:
        """The token of the last frame whose lines have all been returned."""
        return self._reader.inbox.position.token

    @property
    def query(self) -> str:
        """The query that `resume_token` belongs to."""
        return self._reader.inbox.position.query

    def set_query(self, query: str) -> None:
        """Replaces the query, and returns once the server has switched.

        Lines from before the switch may still wait for the loop.
        """
        run(self._reader.set_query(query))

    def __enter__(self) -> "Tail":
        return self

    def __exit__(self, *_: object) -> None:
        run(self._reader.close())


class Pusher:
    """A buffer that pushes lines in batches, in the background."""

    def __init__(self, pusher: AsyncPusher) -> None:
        self._pusher = pusher

    @property
    def dropped(self) -> int:
        """The number of lines that were given up. A partly refused batch counts whole."""
        return self._pusher.dropped

    def log(self, entry: Entry | str) -> bool:
        """Adds a line, from any thread, without waiting. Returns False if it displaces one."""
        return self._pusher.log(entry)

    def flush(self) -> None:
        """Pushes the lines that wait. Raises the last refusal of a batch, if there was one."""
        run(self._pusher.flush())

    def close(self) -> None:
        """Flushes and ends the pusher. Lines that cannot be pushed count as dropped."""
        run(self._pusher.close())

    def __enter__(self) -> "Pusher":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
