"""The requests of sessions and agents."""

from collections.abc import Mapping
from urllib.parse import quote

from . import _decode
from ._api import Api
from ._types import Agent, Session


async def start(api: Api, fields: Mapping[str, object]) -> Session:
    body = {name: value for name, value in fields.items() if value is not None}
    # A retry after a lost answer would start a second session.
    return _decode.session((await api.post("/api/v1/stream/start", body, retry_for=0))["session"])


async def get(api: Api, session_id: str, *, retry_for: float | None = None) -> Session:
    path = f"/api/v1/stream/sessions/{quote(session_id, safe='')}"
    return _decode.session((await api.get(path, retry_for=retry_for))["session"])


async def extend(api: Api, session_id: str, seconds: int) -> Session:
    body = {"session_id": session_id, "timeout_seconds": seconds}
    return _decode.session((await api.post("/api/v1/stream/extend", body))["session"])


async def stop(api: Api, session_id: str, *, retry_for: float | None = None) -> Session:
    body = {"session_id": session_id}
    return _decode.session((await api.post("/api/v1/stream/stop", body, retry_for=retry_for))["session"])


async def running(api: Api) -> list[Session]:
    return [_decode.session(data) for data in (await api.get("/api/v1/stream/sessions"))["sessions"]]


async def agents(api: Api) -> list[Agent]:
    return [_decode.agent(data) for data in (await api.get("/api/v1/agents"))["agents"]]
