"""Values that the library takes and returns."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any, TypedDict


class Filters(TypedDict, total=False):
    """Conditions of a session, all of which must hold.

    `level` as a list means exactly these levels, and as a text this level and worse.
    """

    level: Sequence[str] | str
    source: str
    sources: Sequence[str]
    pattern: str
    regex: str


@dataclass(frozen=True, slots=True)
class LogMessage:
    """A line of a session."""

    timestamp: datetime
    level: str
    source: str
    message: str
    metadata: dict[str, str | int]


@dataclass(frozen=True, slots=True)
class Line:
    """A line of a tail or query. `timestamp` is Unix nanoseconds; `labels` includes metadata."""

    timestamp: int
    labels: dict[str, str]
    line: str


@dataclass(frozen=True, slots=True)
class Entry:
    """A line to push. An integer `timestamp` is Unix nanoseconds, and None is now."""

    line: str
    timestamp: datetime | int | None = None
    metadata: dict[str, str] | None = None


@dataclass(frozen=True, slots=True)
class Series:
    """A result of a metric query. `values` are pairs of Unix seconds and value."""

    labels: dict[str, str]
    values: list[tuple[float, float]]


@dataclass(frozen=True, slots=True)
class Missing:
    """A report of lost lines. Unknown fields are None."""

    reason: str
    count: int | None = None
    start: datetime | None = None
    end: datetime | None = None


@dataclass(frozen=True, slots=True)
class Session:
    """A session. Fields are None if they do not apply, or if the caller may not see them."""

    id: str
    status: str
    started_at: datetime
    expires_at: datetime
    websocket_url: str
    agent_id: str | None
    agent_name: str | None
    selector: str | None
    owner: str | None
    reason: str | None
    lines: int | None
    bytes: int | None


@dataclass(frozen=True, slots=True)
class Agent:
    """An agent. `status` is `online` or `offline`.

    `rates` has a dictionary per source, with `source`, `bytes_per_second`, and `lines_per_second`
    by level.
    """

    id: str
    name: str
    status: str
    last_seen: datetime
    version: str
    labels: dict[str, str]
    on_demand: bool
    rates: list[dict[str, Any]]
