"""The blocking client."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager

from . import _marks, _push, _queries, _sessions
from ._api import Api
from ._blocking import Pusher, Stream, Tail
from ._core import Core
from ._credential import Credential
from ._endpoint import Endpoint
from ._threads import run
from ._times import Time
from ._types import Agent, Entry, Filters, Line, Series, Session


class Client:
    """A client of one server. Threads may share it. Integer times are Unix nanoseconds.

    `token` and `url` default to TAILWATER_TOKEN and TAILWATER_ADDR, then to LOKI_BEARER_TOKEN and
    LOKI_ADDR. `timeout` bounds, in seconds, the wait for an answer and the period of retries.
    """

    def __init__(
        self,
        token: str | Callable[[], str] | None = None,
        url: str | None = None,
        *,
        tenant: str | None = None,
        timeout: float = 30.0,
        ca_file: str | None = None,
    ) -> None:
        self._api = Api(Endpoint(url, tenant, timeout, ca_file), Credential(token))
        self._core = Core(self._api)

    def stream(
        self,
        agent_id: str | None = None,
        timeout: int = 300,
        filters: Filters | None = None,
        *,
        selector: str | None = None,
        reason: str | None = None,
        history_seconds: int = 0,
        wait: bool = False,
    ) -> Stream:
        """Starts a session of `timeout` seconds on an agent, by ID or name, or on a selector."""
        opening = self._core.stream(
            agent_id, timeout, filters, selector=selector, reason=reason, history_seconds=history_seconds, wait=wait
        )
        return Stream(run(opening))

    def join(self, session_id: str) -> Stream:
        """Views a running session from its beginning."""
        return Stream(run(self._core.join(session_id)))

    def sessions(self) -> list[Session]:
        """Returns the running sessions of the tenant, newest first."""
        return run(_sessions.running(self._api))

    def agents(self) -> list[Agent]:
        return run(_sessions.agents(self._api))

    def tail(
        self, query: str, *, start: Time | None = None, limit: int = 100, delay_for: int = 0, resume: str | None = None
    ) -> Tail:
        """Opens a tail: at most `limit` lines since `start`, then all live lines."""
        return Tail(run(self._core.tail(query, start, limit, delay_for, resume)))

    def query(
        self,
        query: str,
        *,
        start: Time | None = None,
        end: Time | None = None,
        limit: int | None = None,
        direction: str = "backward",
    ) -> Iterator[Line]:
        """Yields the lines of a log query, by default of the last hour. It reads page by page."""
        pages = _queries.Pages(self._api, query, start=start, end=end, limit=limit, direction=direction)
        while (page := run(pages.next())) is not None:
            yield from page

    def metrics(
        self, query: str, *, start: Time | None = None, end: Time | None = None, step: float | None = None
    ) -> list[Series]:
        """Evaluates a metric query every `step` seconds."""
        return run(_queries.metrics(self._api, query, start, end, step))

    def labels(self, *, start: Time | None = None, end: Time | None = None) -> list[str]:
        return run(_queries.labels(self._api, start, end))

    def label_values(self, name: str, *, start: Time | None = None, end: Time | None = None) -> list[str]:
        return run(_queries.label_values(self._api, name, start, end))

    def mark(self) -> str:
        """Returns the present moment in the order of arrival, for any query of the tenant."""
        return run(_marks.mark(self._api))

    def expect(
        self, query: str, *, after: str | None = None, within: float = 30.0, count: int = 1, none: bool = False
    ) -> list[Line]:
        """Returns the first `count` lines after a mark, by default after this call.

        Raises `Unexpected` if fewer arrive `within` seconds, or with `none`, if any does.
        """
        expectation = _marks.Expectation(query, within, count, none)
        return expectation.judge(run(expectation.read(self._api, after)))

    @contextmanager
    def expecting(
        self, query: str, *, within: float = 30.0, count: int = 1, none: bool = False
    ) -> Iterator[list[Line]]:
        """Takes a mark before a block, and calls `expect` after it, which fills the list."""
        expectation = _marks.Expectation(query, within, count, none)
        after = self.mark()
        lines: list[Line] = []
        yield lines
        lines += expectation.judge(run(expectation.read(self._api, after)))

    def push(self, labels: dict[str, str], entries: Iterable[Entry | str]) -> None:
        """Stores the entries with one request. Its retries store no line twice."""
        run(_push.send(self._api, labels, _push.encode_all(entries)))

    def pusher(
        self, labels: dict[str, str], *, max_batch: int = 1000, max_wait: float = 1.0, max_buffered: int = 100_000
    ) -> Pusher:
        """Returns a buffer that pushes after `max_batch` lines or `max_wait` seconds."""
        return Pusher(run(self._core.pusher(labels, max_batch, max_wait, max_buffered)))

    def close(self) -> None:
        """Closes the tails, streams and pushers of this client. Sessions keep running."""
        run(self._core.close())

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"Client(url={self._api.endpoint.url!r})"
