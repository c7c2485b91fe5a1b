"""Lines of common loggers and servers in `tailwater view`."""

import contextlib
import json
import threading
import time
import urllib.parse
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from support import BINARY, SECOND, Case, Pane

STACK = "Error: lost\n" + "    at handle (/app/orders.js:12:5)\n" * 15
TRACE_ID = "4bf92f3577b34da6a3ce929d0e0e4736"


def pino(number: int, error: str) -> str:
    fields = {"level": 50, "time": 1700000000000, "hostname": f"pay-{number}"}
    return json.dumps({**fields, "err": {"message": error, "stack": STACK}, "msg": f"charge {number} failed"})


def nginx(path: str, status: int) -> str:
    return f'10.0.0.1 - - [01/Mar/2026:10:00:00 +0000] "GET {path} HTTP/1.1" {status} 13 "-" "curl" {TRACE_ID}'


class Formats(Case):
    def setUp(self) -> None:
        super().setUp()
        start = time.time_ns() - 60 * SECOND
        for app, texts in {
            "pay": [pino(1, "card declined"), pino(2, "db down"), pino(3, "db down")],
            "web": [nginx("/cart", 502), nginx("/cart", 200), nginx("/offers", 404)],
            "script": ["copied 3 files", "copied 4 files"],
        }.items():
            self.push(app, ((start + n * SECOND, text) for n, text in enumerate(texts)))

    def serve_without_detect(self) -> str:
        """Starts a proxy that refuses `| detect` as Loki does, and returns its address."""
        server_url = self.url

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                status = 400
                body = b"parse error"
                if "| detect " not in urllib.parse.unquote_plus(self.path).replace("&", " ") + " ":
                    with urllib.request.urlopen(server_url + self.path) as response:
                        status = response.status
                        body = response.read()
                self.send_response(status)
                self.send_header("Content-Length", str(len(body)))
                # The viewer drops the requests of a view that it leaves.
                with contextlib.suppress(ConnectionError):
                    self.end_headers()
                    self.wfile.write(body)

            def log_message(self, *_arguments: object) -> None:
                pass

        proxy = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=proxy.serve_forever).start()
        self.addCleanup(proxy.server_close)
        self.addCleanup(proxy.shutdown)
        return f"http://127.0.0.1:{proxy.server_port}"

    def test_errors_are_grouped_by_message_and_error(self) -> None:
        self.view().sees(r"2  charge <_> failed: db down\n[\s\S]*error 4  warn 1  info 1  no level 2")
        pane = self.view("app=pay")
        pane.sees(r"ERROR pay +charge 1 failed: card declined  hostname=pay-1  err.stack=[\s\S]*shown 3 of 3.*p raw")
        pane.press("p").sees(r'ERROR pay +\{"level": 50[\s\S]*p pretty')
        pane.press("z", "Enter").sees(r'like "charge <_> failed: db down"[\s\S]*shown 2 of 2')
        pane.press("Enter").sees(r"err_stack +Error: lost\n +at handle")

    def test_access_lines_have_fields_and_ids(self) -> None:
        pane = self.view("status>=400")
        pane.sees("shown 2 of 2")
        pane.press("F").sees(r"path +50%  /cart")
        pane.press("Escape", "r").sees(f"{TRACE_ID}: 3 lines")

    def test_typed_filters_take_colons_and_operators(self) -> None:
        pane = self.view("app:pay,script")
        pane.sees("shown 5 of 5")
        pane.press("/", "app:p* declined OR offers", "Enter").sees(r"^app=p\*  declined OR offers[\s\S]*shown 1 of 1")

    def test_lines_without_a_level_count_as_info_in_filters(self) -> None:
        self.view("level=info").sees(r"info 1  no level 2[\s\S]*shown 3 of 3")
        self.view("level=unknown").sees("shown 2 of 2")

    def test_a_server_without_detect_hides_by_words(self) -> None:
        command = f"{BINARY} view --addr {self.serve_without_detect()} --to now-1s app=script,web"
        pane = Pane(self, command)
        pane.sees("5 lines|of 5")
        pane.press("z", "x").sees(r"GET /offers[\s\S]*No \| detect on this server")
        pane.lacks("copied 3")
