"""Answers that a healthy server does not give, from a scripted one."""

import base64
import hashlib
import json
import struct
import threading
import time
from collections.abc import Callable
from datetime import datetime, timezone
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from unittest import mock

from support import Case
from tailwater import AuthError, Client, Limited, Missing, TailwaterError, Unavailable
from tailwater._backoff import Backoff

Answer = Callable[[BaseHTTPRequestHandler], None]

TIME = "2026-01-02T03:04:05Z"
SESSION = {"session": {"id": "sess_1", "status": "active", "started_at": TIME, "expires_at": "2100-01-01T00:00:00Z"}}


def http(status: int, body: object = "", **headers: str) -> Answer:
    def answer(handler: BaseHTTPRequestHandler) -> None:
        content = (body if isinstance(body, str) else json.dumps(body)).encode()
        handler.send_response(status)
        for name, value in {**headers, "Content_Length": str(len(content))}.items():
            handler.send_header(name.replace("_", "-"), value)
        handler.end_headers()
        handler.wfile.write(content)

    return answer


def websocket(*frames: object, code: int, reason: str = "") -> Answer:
    def answer(handler: BaseHTTPRequestHandler) -> None:
        # RFC 6455 defines this constant and the hash.
        key = handler.headers["Sec-WebSocket-Key"] + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
        accept = base64.b64encode(hashlib.sha1(key.encode()).digest()).decode()  # noqa: S324
        http(101, Upgrade="websocket", Connection="Upgrade", Sec_WebSocket_Accept=accept)(handler)
        for payload in (json.dumps(frame).encode() for frame in frames):
            handler.wfile.write(struct.pack("!BBH", 0x81, 126, len(payload)) + payload)
        handler.wfile.write(struct.pack("!BBH", 0x88, 2 + len(reason), code) + reason.encode())
        handler.rfile.read1()

    return answer


class Faults(Case):
    def serve(self, *answers: Answer, token: str | None = None, timeout: float = 30) -> Client:
        """Returns a client of a server that gives these answers, and repeats the last."""
        self.paths: list[str] = []
        paths = self.paths

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_GET(self) -> None:
                self.rfile.read(int(self.headers.get("Content-Length", 0)))
                paths.append(self.path)
                answers[min(len(paths), len(answers)) - 1](self)
                self.close_connection = True

            do_POST = do_GET  # noqa: N815

            def log_message(self, *_: object) -> None:
                pass

        server = self.enter(ThreadingHTTPServer(("127.0.0.1", 0), Handler))
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        self.addCleanup(server.shutdown)
        return self.enter(Client(token, f"http://127.0.0.1:{server.server_port}/prefix", timeout=timeout))

    def test_pauses_double_up_to_15_seconds(self) -> None:
        with mock.patch("tailwater._backoff.FIRST_PAUSE", 0.5):
            backoff = Backoff()
        for longest in (0.5, 1, 2, 4, 8, 15, 15):
            assert 0.75 * longest <= backoff.after(Unavailable("")) <= longest

    def test_retry_waits_for_retry_after(self) -> None:
        client = self.serve(http(503), http(429, Retry_After="1"), http(200, {"data": ["app"]}))
        before = time.monotonic()
        assert client.labels() == ["app"]
        assert time.monotonic() - before >= 1
        assert self.paths == ["/prefix/loki/api/v1/labels"] * 3

    def test_retries_end_after_the_timeout(self) -> None:
        with self.assertRaisesRegex(Limited, "slow down") as caught:
            self.serve(http(429, "slow down", Retry_After="60")).labels()
        assert (caught.exception.retry_after, len(self.paths)) == (60, 1)
        with self.assertRaises(Unavailable):
            self.serve(http(503), timeout=0.2).tail("{}")

    def test_incomplete_arrivals_give_no_verdict(self) -> None:
        def page(*lines: str) -> Answer:
            result = [{"stream": {}, "values": [["1", line] for line in lines]}]
            return http(200, {"warnings": ["a log is away"], "data": {"result": result, "mark": "m", "more": False}})

        for none in (False, True):
            with self.assertRaisesRegex(Unavailable, "cannot tell: a log is away"):
                self.serve(page()).expect("q", after="m", within=0.05, none=none)
        assert self.serve(http(503), page(), page("found")).expect("q", after="m")[0].line == "found"

        with self.assertRaisesRegex(TailwaterError, "has no marks"):
            self.serve(http(404)).mark()

    def test_redirects_are_not_followed(self) -> None:
        client = self.serve(http(302, Location="/elsewhere"))
        for call in (client.labels, lambda: client.tail("{}")):
            with self.assertRaises(TailwaterError) as caught:
                call()
            assert caught.exception.status == 302
        assert len(self.paths) == 2

    def test_quoted_token_is_removed_from_errors(self) -> None:
        with self.assertRaises(AuthError) as caught:
            self.serve(http(403, "refused: Bearer s3cret"), token="s3cret").labels()  # noqa: S106
        assert str(caught.exception) == "refused: Bearer [REDACTED:token]"

    def test_web_page_in_place_of_json_is_an_error(self) -> None:
        with self.assertRaisesRegex(TailwaterError, "no JSON"):
            self.serve(http(200, "<html>")).labels()

    def test_tail_reports_losses_and_ends_at_403(self) -> None:
        lost = {"labels": {"reason": "log_trimmed", "dropped_lines": "7"}, "timestamp": "1"}
        frame = {"streams": [{"stream": {}, "values": [["1", "a"]]}], "dropped_entries": [lost], "resume": "t1"}
        client = self.serve(websocket(frame, code=1001), http(503), websocket(code=1011), http(403, "no"))
        tail = client.tail("{}")
        events: list[object] = []
        tail.on_missing = events.append
        with self.assertRaises(AuthError):
            events.extend(line.line for line in tail)
        assert events == [Missing("log_trimmed", 7), "a"]
        assert ["resume=t1" in path for path in self.paths] == [False, True, True, True]

    def test_session_logs_losses_without_a_callback(self) -> None:
        lost = {"type": "control", "event": "lines_missing", "reason": "refused", "count": 3, "from": TIME, "to": TIME}
        client = self.serve(http(200, SESSION), websocket([lost, {"event": "new"}], code=1000, reason="timeout"))
        with self.assertLogs("tailwater") as logs, client.stream("edge") as stream:
            assert list(stream) == []
        when = datetime(2026, 1, 2, 3, 4, 5, tzinfo=timezone.utc)
        assert logs.records[0].args == (Missing("refused", 3, when, when),)

    def test_session_without_a_socket_is_stopped(self) -> None:
        with self.assertRaises(AuthError):
            self.serve(http(200, SESSION), http(403), http(200, SESSION)).stream("edge")
        assert self.paths[-1] == "/prefix/api/v1/stream/stop"
