"""Tails that read the frames of the WebSocket themselves: with tokens, or as logcli does."""

import asyncio
import contextlib
import json
import subprocess
import time
import urllib.parse
from abc import abstractmethod
from collections.abc import Mapping
from typing import Any

from benchmarks.common.pushes import NANOS
from benchmarks.common.servers import LOOPBACK
from websockets.asyncio.client import ClientConnection, connect
from websockets.exceptions import ConnectionClosed, InvalidHandshake, InvalidStatus

from .checker import Entry
from .members import Member
from .tails import CONNECT_SECONDS, Loss, NoConnectionError, Tail

# The share of reconnects at which the load balancer gives logcli the same member, if that is up.
SAME_MEMBER_SHARE = 0.8

# logcli's report is repeated unless its connection has lasted 30 seconds. The server notices that
# with its next progress, and sees the end of a connection a little later than the client.
REPORT_SECONDS = 35

# Only the closing count of a slow tail has none. The other reasons are causes themselves.
REASONS_WITH_CAUSE = {"log_trimmed", "log_away", "undecided"}


class SocketTail(Tail):
    user_agent = "soak"
    survives_close_frames = True
    waits_for_paused_member = False

    @abstractmethod
    def _parameters(self) -> dict[str, object]:
        """Returns the parameters of the next connection, apart from the query."""

    async def _read(self, member: Member, seconds: float) -> None:
        socket = await self._connect(member)
        self._begin_connection(member)
        tokens: list[str] = []
        try:
            await self._read_frames(socket, seconds, tokens)
            while self.waits_for_paused_member and not member.is_up:
                await self._read_frames(socket, seconds, tokens)
        except ConnectionClosed as error:
            is_fatal = error.rcvd is not None and not self.survives_close_frames
            tell = self._report.fail if is_fatal else self._report.note
            tell(f"{self._name} is closed by {member.name}: {error}")
        finally:
            # Frames that are on their way are lost, as when a network fails.
            socket.transport.abort()
            self._end_connection(tokens)

    async def _read_frames(self, socket: ClientConnection, seconds: float, tokens: list[str]) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while True:
                    frame = json.loads(await socket.recv())
                    self._take_frame(frame)
                    if "resume" in frame:
                        tokens.append(frame["resume"])
                    elif frame["streams"] and self._token:
                        self._report.counts[f"{self.kind}: frames with lines and no token"] += 1
                        self._report.note(f"{self._name} gets lines without a token")

    async def _connect(self, member: Member) -> ClientConnection:
        parameters = urllib.parse.urlencode({"query": self._check.selection.query} | self._parameters())
        try:
            return await connect(
                f"ws://{LOOPBACK}:{member.port}/loki/api/v1/tail?{parameters}",
                additional_headers={"X-Scope-OrgID": self._ledger.tenant},
                user_agent_header=self.user_agent,
                open_timeout=self._cluster.patience if self.waits_for_paused_member else CONNECT_SECONDS,
                ping_interval=None,
                max_size=None,
            )
        except InvalidStatus as error:
            refusal = f"{error.response.status_code} {bytes(error.response.body).decode()}"
            if error.response.status_code < 500:
                self._report.fail(f"{self._name} is refused by {member.name}: {refusal}")
            raise NoConnectionError(refusal) from error
        except (OSError, InvalidHandshake, ConnectionClosed) as error:
            raise NoConnectionError(repr(error)) from error

    def _take_frame(self, frame: Mapping[str, Any]) -> None:
        for stream in frame["streams"]:
            for timestamp, text, *_ in stream["values"]:
                self._receive(Entry(int(timestamp), stream["stream"].get("pod", ""), text))
        for dropped in frame.get("dropped_entries") or []:
            labels = dropped["labels"]
            batches = range(int(labels.get("after", 0)) + 1, int(labels.get("through", 0)) + 1)
            lines = int(labels.get("dropped_lines", 0))
            loss = Loss(labels.get("reason", ""), labels.get("cause"), lines, labels.get("log"), batches)
            if loss.reason in REASONS_WITH_CAUSE and not loss.cause and not loss.lines:
                self._report.fail(f"{self._name} is told of a loss without a cause: {loss}")
            self._hear_of_loss(loss)


class TokenTail(SocketTail):
    """Only its first token comes with a ledger. Later ones are as old as its last line."""

    kind = "tails with tokens"

    def _parameters(self) -> dict[str, object]:
        return {"resume": self._token} if self._token else {"resume": "true", "ledger": "true"}

    def _begin_connection(self, member: Member) -> None:
        super()._begin_connection(member)
        if self._token:
            return

        # Its first connections may have ended before any frame.
        self._report.counts[f"{self.kind}: connections without a token"] += 1
        if time.time_ns() > self._began_at + self._cluster.patience * NANOS:
            self._report.fail(f"{self._name} still has no token")
        self._check.excuse_below(len(self._ledger.numbers))


class LogcliTail(SocketTail):
    """It returns with the timestamp of its last line. It ends at a close frame, and has no timeouts."""

    kind = "tails like logcli's"
    user_agent = "loki-logcli/3.5.0"
    survives_close_frames = False
    waits_for_paused_member = True
    _start = 0
    _has_printed = False
    _previous: tuple[Member, subprocess.Popen[bytes]] | None = None
    _break: str | None = None
    """The reason why the server of this connection may not know the position."""
    _lines_at_handshake = 0
    _report_of_connection: tuple[int, float] | None = None
    """The start for which this connection has got a report, and when."""
    _unconfirmed_start: int | None = None
    """That start, if the connection has ended so soon that the server must repeat the report."""

    def _choose_member(self, previous: Member | None) -> Member:
        if previous in self._cluster.members and previous.is_up and self._choices.random() < SAME_MEMBER_SHARE:
            return previous
        return super()._choose_member(previous)

    async def _connect(self, member: Member) -> ClientConnection:
        # logcli returns only after the server has ended its connection. Here the client has.
        await asyncio.sleep(1)
        return await super()._connect(member)

    def _parameters(self) -> dict[str, object]:
        self._start = self._start or time.time_ns() - 3600 * NANOS
        return {"limit": 30, "start": self._start}

    def _begin_connection(self, member: Member) -> None:
        super()._begin_connection(member)
        self._check.may_repeat_all = True
        self._break = self._describe_break(member)
        self._previous = member, member.process
        self._lines_at_handshake = len(self._ledger.numbers)
        # Without a line to return with, it cannot be told from a new one.
        if self._break and not self._has_printed:
            self._check.excuse_below(self._lines_at_handshake)

    def _end_connection(self, tokens: list[str]) -> None:
        super()._end_connection(tokens)
        self._unconfirmed_start = None
        if self._report_of_connection:
            start, reported_at = self._report_of_connection
            if time.monotonic() < reported_at + REPORT_SECONDS:
                self._unconfirmed_start = start
        self._report_of_connection = None

    def _describe_break(self, member: Member) -> str | None:
        if self._previous is None:
            return "its first connection"
        earlier_member, earlier_process = self._previous
        if earlier_member is not member:
            return "a change of the member"
        if earlier_process.returncode:
            return "a crash"
        return "a report on a short connection without lines" if self._start == self._unconfirmed_start else None

    def _receive(self, entry: Entry) -> None:
        super()._receive(entry)
        self._start = entry.timestamp
        self._has_printed = True

    def _explain(self, loss: Loss) -> str | None:
        if loss.reason != "position_unknown":
            return super()._explain(loss)

        self._check.excuse_below(self._lines_at_handshake)
        self._report_of_connection = self._start, time.monotonic()
        return self._break


class PinnedLogcliTail(LogcliTail):
    """It waits for its member. Reports are then rare, so that they cannot excuse a silent loss."""

    kind = "tails like logcli's at one member"

    def _choose_member(self, previous: Member | None) -> Member:
        return previous if previous in self._cluster.members else super()._choose_member(previous)
