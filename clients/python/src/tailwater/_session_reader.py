"""Sessions: the messages of `/api/v1/stream/ws`, and the end of a session."""

import contextlib
import dataclasses
import json
from http import HTTPStatus

from websockets.frames import CloseCode

from . import _decode, _sessions, _times
from ._api import Api
from ._decode import Json
from ._errors import TRANSIENT, Limited, TailwaterError, Unavailable
from ._inbox import Ending, Position
from ._reader import Reader
from ._socket import ClosedError, Socket
from ._types import Filters, LogMessage, Missing, Session

# Somebody who has pressed Ctrl-C should not wait long. A session also ends by its timeout.
_EXIT_RETRY_SECONDS = 3.0

_END_REASONS = {"expired": "timeout", "stopped": "stopped", "revoked": "revoked"}
_CHANGE_ERRORS: dict[str, type[TailwaterError]] = {"too_fast": Limited, "not_ready": Unavailable}


class SessionReader(Reader[LogMessage]):
    """A viewer of a session. Its resume tokens carry its filter."""

    def __init__(self, api: Api, session: Session, *, is_joined: bool) -> None:
        super().__init__(api, Position(None))
        self.session = session
        self._is_joined = is_joined
        self._has_seen_end = False

    @property
    def end_reason(self) -> str | None:
        return _END_REASONS.get(self.session.status)

    async def open(self) -> None:
        try:
            await super().open()
        except BaseException:
            # The caller gets no object with which to stop the session.
            with contextlib.suppress(TailwaterError):
                await self._stop_own()
            raise

    async def set_filter(self, filters: Filters) -> None:
        await self.change({"type": "set_filter", "filter": filters})

    async def extend(self, seconds: int) -> Session:
        self.session = await _sessions.extend(self._api, self.session.id, seconds)
        return self.session

    async def stop(self) -> None:
        self.session = await _sessions.stop(self._api, self.session.id)

    async def exit(self, *, is_failing: bool) -> None:
        """Leaves a `with` block. A failure to stop does not hide the exception of the block."""
        try:
            await self._stop_own()
        except TailwaterError:
            if not is_failing:
                raise
        finally:
            await self.close()

    async def _stop_own(self) -> None:
        if not self._is_joined and self.end_reason is None:
            seconds = min(_EXIT_RETRY_SECONDS, self._api.endpoint.timeout)
            self.session = await _sessions.stop(self._api, self.session.id, retry_for=seconds)

    async def _connect(self) -> Socket:
        # `websocket_url` is not used: the client's address is known to work, and to be trusted.
        parameters = {"batch": "true", "events": "all", "resume": self._position.token or "true"}
        return await self._api.connect(f"/api/v1/stream/ws/{self.session.id}", parameters)

    def _handle(self, frame: str | bytes) -> None:
        items: list[LogMessage | Missing | Position] = []
        for message in json.loads(frame):
            token = message.get("resume")
            if message.get("type") == "log":
                items.append(_decode.log_message(message))
            elif message.get("event") == "lines_missing":
                items.append(_decode.lines_missing(message))
            elif message.get("event") == "filter_changed":
                self._answer(None)
                token = message.get("position")
                if message.get("complete") is False:
                    items.append(Missing("filter_incomplete"))
            else:
                self._handle_event(message)
            if token:
                items.append(self._advance(Position(token)))
        self.inbox.put(items)

    def _handle_event(self, event: Json) -> None:
        match event.get("event"):
            case "error":
                kind = _CHANGE_ERRORS.get(event["code"], TailwaterError)
                self._answer(kind(event["message"], code=event["code"]))
            case "session_ending":
                self.inbox.warn(Ending(event["seconds_remaining"]))
            case "session_extended":
                self.session = dataclasses.replace(self.session, expires_at=_times.parse(event["expires_at"]))
            case "session_ended":
                self._has_seen_end = True
                self._end(event["reason"])

    def _end(self, reason: str) -> None:
        status = next((status for status, known in _END_REASONS.items() if known == reason), "stopped")
        self.session = dataclasses.replace(self.session, status=status)

    def _is_end(self, closed: ClosedError) -> bool:
        # A proxy may close with 1000 too, so the reason must be one of the server's.
        if closed.code == CloseCode.NORMAL_CLOSURE and closed.reason in _END_REASONS.values():
            self._end(closed.reason)
            return True
        return self._has_seen_end

    def _seconds_left(self) -> float:
        if self.end_reason:
            return 0
        return self.session.expires_at.timestamp() - self._api.endpoint.server_time()

    async def _give_up(self, error: TailwaterError) -> None:
        if error.status == HTTPStatus.GONE:
            with contextlib.suppress(TailwaterError):
                self.session = await _sessions.get(self._api, self.session.id, retry_for=0)
        elif not isinstance(error, TRANSIENT):
            raise error
        if self.end_reason is None:
            self._end("timeout" if self._seconds_left() <= 0 else "stopped")
        # The server can no longer tell what it would have sent.
        self.inbox.put([Missing("disconnected")])
