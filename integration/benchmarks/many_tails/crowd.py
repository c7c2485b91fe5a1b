"""Thousands of tails in one thread. They answer pings as real clients do, and note their hits."""

import re
import select
import socket
import threading
import time
import urllib.parse
from dataclasses import dataclass, field

from ..common.pushes import NANOS
from ..common.servers import LOOPBACK, Parameters, RequestError
from ..common.websocket import encode_upgrade

HIT = re.compile(rb"hit (\d+) at (\d+)")
# Loki's frames repeat parsed fields as labels.
HIT_IN_FRAME = re.compile(rb'(?<!"note":")' + HIT.pattern)
TOKEN = re.compile(rb'"resume":"([^"]+)"')
BEHIND = re.compile(rb'"behind_ms":(\d+)')
TEXT, PING = 0x81, 0x89
# A mask of zeros leaves the payload as it is.
PONG = b"\x8a\x80" + bytes(4)


@dataclass
class Tail:
    connection: socket.socket
    is_websocket: bool
    unparsed: bytes = b""
    hits: list[int] = field(default_factory=list)
    token: str = ""
    most_behind_ms: int = 0
    received_bytes: int = 0
    has_loss: bool = False


def send_request(port: int, request: bytes, status: bytes) -> tuple[socket.socket, bytes]:
    """Returns the connection, and what has followed the head of the response."""
    connection = socket.create_connection((LOOPBACK, port), timeout=60)
    connection.sendall(request)
    received = b""
    while b"\r\n\r\n" not in received and (data := connection.recv(1024)):
        received += data
    head, _, rest = received.partition(b"\r\n\r\n")
    if status not in head[:16]:
        connection.close()
        raise RequestError(f"a tail was rejected: {received[:300]!r}")
    connection.setblocking(False)
    return connection, rest


def open_websocket(port: int, parameters: Parameters, tenant: str = "fake") -> Tail:
    request = encode_upgrade(f"/loki/api/v1/tail?{urllib.parse.urlencode(parameters)}")
    connection, rest = send_request(port, request[:-2] + f"X-Scope-OrgID: {tenant}\r\n\r\n".encode(), b" 101")
    return Tail(connection, is_websocket=True, unparsed=rest)


def open_json_lines(port: int, query: str) -> Tail:
    # A response to version 1.0 has no chunks.
    request = f"GET /select/logsql/tail?{urllib.parse.urlencode({'query': query})} HTTP/1.0\r\n\r\n"
    connection, rest = send_request(port, request.encode(), b" 200")
    return Tail(connection, is_websocket=False, unparsed=rest)


def take_frame(data: bytes) -> tuple[int, bytes, bytes] | None:
    """Returns the kind and payload of the first frame and the bytes after it, if it is complete."""
    if len(data) < 2:
        return None
    start = {126: 4, 127: 10}.get(data[1], 2)
    end = start + (data[1] if start == 2 else int.from_bytes(data[2:start], "big"))
    return (data[0], data[start:end], data[end:]) if len(data) >= end else None


class Crowd:
    def __init__(self) -> None:
        self.tails: list[Tail] = []
        self.latencies: list[float] = []
        self.by_descriptor: dict[int, Tail] = {}
        self.poll = select.epoll()
        self.is_running = True
        self.thread = threading.Thread(target=self.run)
        self.thread.start()

    def close(self) -> None:
        self.is_running = False
        self.thread.join()
        self.poll.close()
        for tail in self.tails:
            tail.connection.close()

    def add(self, tail: Tail) -> None:
        self.tails.append(tail)
        self.parse(tail)
        self.by_descriptor[tail.connection.fileno()] = tail
        self.poll.register(tail.connection, select.EPOLLIN)

    def count_hits(self) -> int:
        return sum(len(tail.hits) for tail in self.tails)

    def wait_for_hits(self, count: int, seconds: float) -> None:
        deadline = time.monotonic() + seconds
        while self.count_hits() < count and time.monotonic() < deadline:
            time.sleep(0.1)

    def run(self) -> None:
        while self.is_running:
            for descriptor, _ in self.poll.poll(0.1):
                tail = self.by_descriptor[descriptor]
                try:
                    data = tail.connection.recv(1 << 16)
                except OSError:
                    data = b""
                if not data:
                    self.poll.unregister(descriptor)
                tail.received_bytes += len(data)
                tail.unparsed += data
                self.parse(tail)

    def parse(self, tail: Tail) -> None:
        if not tail.is_websocket:
            lines, _, tail.unparsed = tail.unparsed.rpartition(b"\n")
            self.note(tail, lines)
            return

        while frame := take_frame(tail.unparsed):
            kind, payload, tail.unparsed = frame
            if kind == TEXT:
                self.note(tail, payload)
            elif kind == PING:
                try:
                    tail.connection.send(PONG)
                except OSError:
                    return

    def note(self, tail: Tail, text: bytes) -> None:
        now = time.monotonic_ns()
        for number, sent in (HIT_IN_FRAME if tail.is_websocket else HIT).findall(text):
            tail.hits.append(int(number))
            self.latencies.append((now - int(sent)) / NANOS)
        if token := TOKEN.search(text):
            tail.token = token[1].decode()
        if behind := BEHIND.search(text):
            tail.most_behind_ms = max(tail.most_behind_ms, int(behind[1]))
        tail.has_loss |= b'"dropped_entries":[{' in text
