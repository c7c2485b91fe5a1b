"""A TCP proxy that fails on request."""

import contextlib
import socket
import threading
from dataclasses import dataclass


@dataclass
class _Link:
    client: socket.socket
    server: socket.socket
    drops_requests: bool = False
    drops_answers: bool = False

    def cut(self) -> None:
        for end in (self.client, self.server):
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)


class Proxy:
    """Forwards a port of its own to a port on loopback."""

    def __init__(self, port: int) -> None:
        self.is_down = False
        """Whether new connections are closed at once."""
        self.answers_to_lose = 0
        """The number of next connections that are cut when the server answers."""
        self.sent: list[bytes] = []
        """Everything that clients have sent."""
        self.received_bytes = 0
        self._port = port
        self._links: list[_Link] = []
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{self._listener.getsockname()[1]}"
        threading.Thread(target=self._accept, daemon=True).start()

    @property
    def open_links(self) -> int:
        return len(self._links)

    def count(self, text: str) -> int:
        return sum(data.count(text.encode()) for data in self.sent)

    def cut(self) -> None:
        for link in self._links.copy():
            link.cut()

    def go_down(self) -> None:
        self.is_down = True
        self.cut()

    def silence(self, *, requests: bool = True, answers: bool = True) -> None:
        """Discards the data of the open connections without closing them."""
        for link in self._links.copy():
            link.drops_requests, link.drops_answers = requests, answers

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        self.cut()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                if self.is_down:
                    client.close()
                else:
                    threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with client, socket.create_connection(("127.0.0.1", self._port)) as server:
            for end in (client, server):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            link = _Link(client, server)
            self._links.append(link)
            requests = threading.Thread(target=self._forward_requests, args=(link,), daemon=True)
            requests.start()
            self._forward_answers(link)
            requests.join()
            self._links.remove(link)

    def _forward_requests(self, link: _Link) -> None:
        with contextlib.suppress(OSError):
            while data := link.client.recv(65536):
                self.sent.append(data)
                if not link.drops_requests:
                    link.server.sendall(data)
        link.cut()

    def _forward_answers(self, link: _Link) -> None:
        with contextlib.suppress(OSError):
            while data := link.server.recv(65536):
                if self.answers_to_lose:
                    self.answers_to_lose -= 1
                    break
                self.received_bytes += len(data)
                if not link.drops_answers:
                    link.client.sendall(data)
        if not link.drops_answers:
            link.cut()
