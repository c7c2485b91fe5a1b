"""One push."""

from collections.abc import Iterable, Sequence

from . import _times
from ._api import Api
from ._types import Entry

Value = tuple[str, str] | tuple[str, str, dict[str, str]]


def encode(entry: Entry | str) -> Value:
    """Gives an entry its time. This precedes the first attempt, so the server detects a retry."""
    if isinstance(entry, str):
        return str(_times.unique_now()), entry
    timestamp = str(_times.unique_now() if entry.timestamp is None else _times.to_nanoseconds(entry.timestamp))
    return (timestamp, entry.line, dict(entry.metadata)) if entry.metadata else (timestamp, entry.line)


async def send(api: Api, labels: dict[str, str], values: Sequence[Value]) -> None:
    if values:
        await api.post("/loki/api/v1/push", {"streams": [{"stream": labels, "values": values}]})


def encode_all(entries: Iterable[Entry | str]) -> list[Value]:
    if isinstance(entries, str):
        # A text is iterable too, and would give one line per character.
        raise TypeError("entries must be a list of lines, not one line")
    return [encode(entry) for entry in entries]
