"""Sessions against a real server and agent."""

import time
from concurrent.futures import ThreadPoolExecutor

from support import IS_LONG, ServerCase, assert_judged_once, number_of, wait_for
from tailwater import AuthError, Client, Limited, Missing, NotFound, Stream, TailwaterError, Unavailable
from tailwater._inbox import MAX_WAITING


def take(stream: Stream, count: int) -> list[str]:
    return [next(stream).message for _ in range(count)]


class Sessions(ServerCase):
    def is_running(self, stream: Stream) -> bool:
        return stream.session.id in [session.id for session in self.server.client.sessions()]

    def test_agent_sends_history_and_filtered_lines(self) -> None:
        write = self.server.start_agent("edge-01")
        write("level=error before")
        with self.client.stream("edge-01", 60, {"level": ["ERROR"]}, reason="test", history_seconds=60) as stream:
            write("level=info hidden")
            write("level=error live")
            first, second = next(stream), next(stream)
            assert (first.message, second.message) == ("level=error before", "level=error live")
            assert (second.level, second.source) == ("ERROR", "edge-01")
            assert abs(second.timestamp.timestamp() - time.time()) < 600
            assert str(second.metadata["file"]).endswith("edge-01.log")
            stream.set_filter({"pattern": "wanted"})
            write("level=error hidden")
            write("level=info wanted")
            assert take(stream, 1) == ["level=info wanted"]
            [agent] = self.client.agents()
            session = stream.session
            assert (session.agent_id, session.agent_name, session.reason) == (agent.id, "edge-01", "test")
            assert self.is_running(stream)
        assert not self.is_running(stream)
        assert stream.end_reason == "stopped"

    def test_timeout_ends_the_loop_after_a_warning(self) -> None:
        warnings: list[int] = []
        with self.client.stream(selector=self.selector, timeout=2) as stream:
            stream.on_ending = warnings.append
            assert list(stream) == []
        assert stream.end_reason == "timeout"
        assert len(warnings) == 1

    def test_extend_in_the_callback(self) -> None:
        with self.client.stream(selector=self.selector, timeout=20) as stream:
            before = stream.session.expires_at

            def extend(_: int) -> None:
                stream.extend(600)
                self.push("extended")

            stream.on_ending = extend
            assert take(stream, 1) == ["extended"]
            assert (stream.session.expires_at - before).total_seconds() > 500

    def test_joined_viewer_leaves_without_stopping(self) -> None:
        with self.client.stream(selector=self.selector) as stream:
            self.push("a")
            with self.client.join(stream.session.id) as joined:
                assert take(joined, 1) == ["a"]
            assert self.is_running(stream)
            with self.client.join(stream.session.id) as joined:
                assert take(joined, 1) == ["a"]
                stream.stop()
                assert list(joined) == []
            assert joined.end_reason == "stopped"
        with self.assertRaises(NotFound):
            self.client.join(stream.session.id)

    def test_cuts_lose_and_repeat_nothing(self) -> None:
        with self.client.stream(selector=self.selector) as stream:
            lines: list[str] = []
            with self.pushing():
                for cut in range(1, 101 if IS_LONG else 11):
                    self.proxy.cut()
                    while self.proxy.count("GET /api/v1/stream/ws/") <= cut:
                        lines += take(stream, 50)
                    lines += take(stream, 150)
            self.push("-1 end")
            while lines[-1] != "-1 end":
                lines += take(stream, 1)
        assert [number_of(line) for line in lines] == [*range(self.pushed), -1]

    def test_e8_each_line_is_judged_by_one_filter(self) -> None:
        switches = 100 if IS_LONG else 8
        # The server takes 10 changes in 10 seconds.
        pause = 1.05 if IS_LONG else 0
        numbers: list[int] = []
        done, due = 0, 0.0
        with self.client.stream(selector=self.selector, filters={"pattern": "even"}) as stream, self.pushing():
            for log in stream:
                numbers.append(number_of(log.message))
                if numbers[-1] % 2 == done % 2 and time.monotonic() >= due:
                    if done == switches:
                        break
                    done += 1
                    stream.set_filter({"pattern": "odd" if done % 2 else "even"})
                    due = time.monotonic() + pause
        assert numbers[0] == 0
        assert_judged_once(numbers, switches)

    def test_set_filter_in_the_loop_of_a_slow_consumer(self) -> None:
        with self.client.stream(selector=self.selector) as stream:
            self.push_numbers(MAX_WAITING + 3000)
            items = stream._reader.inbox._items  # noqa: SLF001
            wait_for(lambda: len(items) >= MAX_WAITING)
            for count, log in enumerate(stream):
                if count == 0:
                    assert len(items) < MAX_WAITING + 200
                    stream.set_filter({"pattern": "new"})
                    self.push("old", "new")
                if log.message == "new":
                    break
                assert number_of(log.message) == count

    def test_set_filter_survives_cuts(self) -> None:
        with self.client.stream(selector=self.selector) as owner, self.client.join(owner.session.id) as stream:
            owner.close()
            wait_for(lambda: self.proxy.open_links == 1)
            self.proxy.silence()
            sent = len(self.proxy.sent)
            with ThreadPoolExecutor() as pool:
                change = pool.submit(stream.set_filter, {"pattern": "new"})
                wait_for(lambda: len(self.proxy.sent) > sent)
                self.proxy.cut()
                change.result()
            self.proxy.cut()
            self.push("old", "new")
            assert take(stream, 1) == ["new"]

    def test_refused_filters_leave_the_old_one(self) -> None:
        with self.client.stream(selector=self.selector, filters={"pattern": "a"}) as stream:
            with self.assertRaises(TailwaterError) as caught:
                stream.set_filter({"regex": "("})
            assert caught.exception.code == "bad_request"
            self.push("b", "a")
            assert take(stream, 1) == ["a"]
            with self.assertRaises(Limited):
                for _ in range(100):
                    stream.set_filter({})

    def test_410_on_reconnecting_is_a_normal_end(self) -> None:
        missing: list[Missing] = []
        with self.client.stream(selector=self.selector) as stream:
            stream.on_missing = missing.append
            self.proxy.go_down()
            with self.server.client.join(stream.session.id) as other:
                other.stop()
            self.proxy.is_down = False
            assert list(stream) == []
        assert (stream.end_reason, missing) == ("stopped", [Missing("disconnected")])

    def test_reconnecting_ends_when_the_session_expires(self) -> None:
        with self.client.stream(selector=self.selector, timeout=2) as stream:
            self.proxy.go_down()
            assert list(stream) == []
        assert stream.end_reason == "timeout"

    def test_revoked_owner_ends_the_session_for_viewers(self) -> None:
        token = self.server.add_token("read")
        stream = self.enter(Client(token, self.server.url)).stream(selector=self.selector)
        with self.client.join(stream.session.id) as joined:
            self.server.revoke(token)
            assert list(joined) == []
        assert joined.end_reason == "revoked"

    def test_revoked_viewer_gets_an_error(self) -> None:
        token = self.server.add_token("read")
        with self.client.stream(selector=self.selector) as stream:
            joined = self.enter(Client(token, self.server.url)).join(stream.session.id)
            self.server.revoke(token)
            with self.assertRaises(AuthError):
                next(joined)

    def test_start_is_not_repeated_after_a_lost_answer(self) -> None:
        self.proxy.answers_to_lose = 1
        with self.assertRaises(Unavailable):
            self.client.stream(selector=self.selector, timeout=1)
        assert self.proxy.count("POST /api/v1/stream/start") == 1

    def test_refused_start_has_status_and_code(self) -> None:
        with self.assertRaises(NotFound) as unknown:
            self.client.stream("edge-9")
        assert (unknown.exception.status, unknown.exception.code) == (404, "agent_unknown")
        with self.assertRaisesRegex(TailwaterError, "timeout_seconds") as invalid:
            self.client.stream(selector=self.selector, timeout=3601)
        assert (invalid.exception.status, invalid.exception.code) == (400, "bad_request")
