"""Tails against a real server."""

import logging
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import islice

from support import IS_LONG, ServerCase, number_of, wait_for
from tailwater import AuthError, Client, Tail, TailwaterError
from tailwater._inbox import MAX_WAITING


def take(tail: Tail, count: int) -> list[str]:
    return [next(tail).line for _ in range(count)]


def waiting(tail: Tail) -> int:
    return len(tail._reader.inbox._items)  # noqa: SLF001


class Tails(ServerCase):
    def test_history_precedes_live_lines(self) -> None:
        self.push("a", "b", "c")
        tail = self.client.tail(self.selector, limit=2)
        self.push("d ü 日本語")
        lines = list(islice(tail, 3))
        assert [line.line for line in lines] == ["b", "c", "d ü 日本語"]
        assert lines[0].labels["app"] == self.labels["app"]
        assert lines[0].timestamp < lines[1].timestamp <= time.time_ns()

    def test_c1_cuts_lose_and_repeat_nothing(self) -> None:
        tail = self.client.tail(self.selector)
        lines: list[str] = []
        cuts = 100 if IS_LONG else 20
        with self.pushing():
            for cut in range(1, cuts + 1):
                lines += take(tail, 150)
                self.proxy.cut()
                while self.proxy.count("GET /loki/api/v1/tail") <= cut:
                    lines += take(tail, 1) if waiting(tail) else []
                    time.sleep(0.001)
        self.push("-1 end")
        while lines[-1] != "-1 end":
            lines += take(tail, 1)
        assert [number_of(line) for line in lines] == [*range(self.pushed), -1]

    def test_quiet_tail_resumes_without_gap(self) -> None:
        tail = self.client.tail(self.selector, start=time.time_ns())
        assert tail.resume_token
        self.proxy.go_down()
        self.push("while away")
        self.proxy.is_down = False
        assert take(tail, 1) == ["while away"]

    def test_resume_token_follows_the_consumer(self) -> None:
        tail = self.client.tail(self.selector)
        self.push("a")
        wait_for(lambda: waiting(tail) >= 2)
        self.push("b")
        wait_for(lambda: waiting(tail) >= 4)
        assert take(tail, 1) == ["a"]
        assert take(self.client.tail(self.selector, resume=tail.resume_token), 1) == ["b"]

    def test_silent_link_is_replaced(self) -> None:
        tail = self.enter(Client(self.server.token, self.proxy.url, timeout=2)).tail(self.selector)
        self.proxy.silence()
        self.push("a")
        assert take(tail, 1) == ["a"]

    def test_c2_token_function_is_asked_once_after_401(self) -> None:
        old = self.server.add_token("read")
        tokens = [old, self.server.add_token("read")]
        tail = self.enter(Client(lambda: tokens.pop(0), self.proxy.url)).tail(self.selector)
        self.proxy.go_down()
        self.server.revoke(old)
        self.push("a")
        self.proxy.is_down = False
        assert take(tail, 1) == ["a"]
        assert not tokens

    def test_second_401_ends_the_tail(self) -> None:
        token = self.server.add_token("read")
        tokens = [token, token]
        tail = self.enter(Client(tokens.pop, self.proxy.url)).tail(self.selector)
        self.proxy.go_down()
        self.server.revoke(token)
        self.proxy.is_down = False
        with self.assertRaises(AuthError) as caught:
            next(tail)
        assert (caught.exception.status, caught.exception.code, tokens) == (401, "token_revoked", [])

    def test_revocation_ends_the_tail_without_retry(self) -> None:
        token = self.server.add_token("read")
        tail = self.enter(Client(token, self.proxy.url)).tail(self.selector)
        self.server.revoke(token)
        with self.assertRaisesRegex(AuthError, "revoked"):
            next(tail)
        assert self.proxy.count("POST /api/v1/ticket") == 1

    def test_c3_slow_consumer_gets_all_with_bounded_memory(self) -> None:
        tail = self.client.tail(self.selector)
        self.push_numbers(100_000 if IS_LONG else 20_000)
        wait_for(lambda: waiting(tail) >= MAX_WAITING)
        for expected in range(self.pushed):
            if IS_LONG or expected < 200:
                time.sleep(0.001)
            # One frame may be added to an almost full inbox.
            assert waiting(tail) < MAX_WAITING + 5100
            assert number_of(next(tail).line) == expected

    def test_set_query_in_the_loop_with_full_inbox(self) -> None:
        tail = self.client.tail(self.selector)
        self.push_numbers(MAX_WAITING + 6000)
        wait_for(lambda: waiting(tail) >= MAX_WAITING)
        query = self.selector + ' |= "new"'
        for count, line in enumerate(tail):
            if count == 0:
                tail.set_query(query)
                assert tail.query == self.selector
                self.push("old", "new")
            if line.line == "new":
                break
            assert number_of(line.line) == count
        assert tail.query == query

    def test_set_query_survives_cuts(self) -> None:
        for word, loses_request in (("first", True), ("second", False)):
            tail = self.client.tail(self.selector, start=time.time_ns())
            self.proxy.silence(requests=loses_request)
            sent = len(self.proxy.sent)
            with ThreadPoolExecutor() as pool:
                change = pool.submit(tail.set_query, f'{self.selector} |= "{word}"')
                wait_for(lambda sent=sent: len(self.proxy.sent) > sent)  # type: ignore[misc]
                self.proxy.cut()
                change.result()
            self.proxy.cut()
            self.push("other", word)
            assert take(tail, 1) == [word]
            tail.close()

    def test_refused_query_leaves_the_old_one(self) -> None:
        tail = self.client.tail(self.selector)
        with self.assertRaisesRegex(TailwaterError, "parse error"):
            tail.set_query("{")
        with self.assertRaisesRegex(TailwaterError, "64 KiB"):
            tail.set_query("x" * 70_000)
        self.push("a")
        assert take(tail, 1) == ["a"]

    def test_unusable_tails_fail_at_once(self) -> None:
        with self.assertRaisesRegex(TailwaterError, "parse error"):
            self.client.tail("{")
        with self.assertRaisesRegex(TailwaterError, "only log selector"):
            self.client.tail(f"rate({self.selector}[1m])")
        with self.assertRaisesRegex(TailwaterError, "resume token is not valid"):
            self.client.tail(self.selector, resume="AAAA")
        assert self.proxy.count("GET /loki/api/v1/tail") == 3

    def test_leaving_the_loop_closes_the_socket(self) -> None:
        self.push("a", "b")
        tail = self.client.tail(self.selector)
        for _ in tail:
            break
        wait_for(lambda: self.proxy.open_links == 0)
        assert list(tail) == []

    def test_close_from_another_thread_ends_the_loop(self) -> None:
        for close_client in (False, True):
            tail = self.client.tail(self.selector)
            threading.Timer(0.05, self.client.close if close_client else tail.close).start()
            assert list(tail) == []
            with self.assertRaisesRegex(TailwaterError, "has ended"):
                tail.set_query(self.selector)

    def test_token_is_in_no_address_or_log(self) -> None:
        with self.assertLogs(level=logging.DEBUG) as logs:
            tail = self.client.tail(self.selector)
            self.proxy.cut()
            self.push("a")
            take(tail, 1)
        assert self.proxy.count("&ticket=") == self.proxy.count("GET /loki/api/v1/tail") >= 2
        assert self.proxy.count("twt_") == self.proxy.count("POST /api/v1/ticket")
        for text in (*logs.output, repr(self.client), repr(tail)):
            assert "twt_" not in text
            assert "ticket=" not in text


class WithoutAccessControl(ServerCase):
    has_access_control = False

    def test_tail_needs_no_ticket(self) -> None:
        self.push("a")
        for token in (None, "for-a-proxy"):
            assert take(self.enter(Client(token, self.proxy.url)).tail(self.selector), 1) == ["a"]
        assert self.proxy.count("token=") == 0

    def test_tenant_applies_to_requests_and_sockets(self) -> None:
        client = self.enter(Client(url=self.server.url, tenant="other"))
        self.push("a")
        client.push(self.labels, ["b"])
        assert take(client.tail(self.selector), 1) == ["b"]
