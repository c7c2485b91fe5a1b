"""Conversion of the server's JSON objects into values. Unknown fields are ignored."""

from typing import Any

from . import _times
from ._types import Agent, Line, LogMessage, Missing, Series, Session

Json = dict[str, Any]


def session(data: Json) -> Session:
    return Session(
        id=data["id"],
        status=data["status"],
        started_at=_times.parse(data["started_at"]),
        expires_at=_times.parse(data["expires_at"]),
        websocket_url=data.get("websocket_url", ""),
        agent_id=data.get("agent_id"),
        agent_name=data.get("agent_name"),
        selector=data.get("selector"),
        owner=data.get("owner"),
        reason=data.get("reason"),
        lines=data.get("lines"),
        bytes=data.get("bytes"),
    )


def agent(data: Json) -> Agent:
    return Agent(
        id=data["id"],
        name=data["name"],
        status=data["status"],
        last_seen=_times.parse(data["last_seen"]),
        version=data["version"],
        labels=data.get("labels", {}),
        on_demand=data.get("on_demand", False),
        rates=data.get("rates", []),
    )


def log_message(data: Json) -> LogMessage:
    timestamp = _times.parse(data["timestamp"])
    return LogMessage(timestamp, data["level"], data["source"], data["message"], data.get("metadata", {}))


def lines(stream: Json) -> list[Line]:
    return [Line(int(value[0]), dict(stream["stream"]), value[1]) for value in stream["values"]]


def series(data: Json) -> Series:
    return Series(data["metric"], [(float(seconds), float(value)) for seconds, value in data["values"]])


def lines_missing(event: Json) -> Missing:
    start, end = (_times.parse(event[key]) if event.get(key) else None for key in ("from", "to"))
    return Missing(event["reason"], event.get("count"), start, end)


def dropped_entry(data: Json) -> Missing:
    labels = data["labels"]
    count = labels.get("dropped_lines")
    return Missing(labels.get("reason", "dropped"), None if count is None else int(count))
