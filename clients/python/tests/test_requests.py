"""Queries, pushes and pushers against a real server."""

import os
import time
from datetime import datetime, timedelta, timezone
from unittest import mock

from support import ServerCase, number_of, wait_for
from tailwater import AuthError, Client, Entry, TailwaterError, Unavailable


class Requests(ServerCase):
    def stored(self) -> list[str]:
        return [line.line for line in self.server.client.query(self.selector, direction="forward")]

    def test_query_merges_streams_over_pages(self) -> None:
        first = time.time_ns() - 10**9
        for part in (0, 1):
            entries = [Entry(str(number), first + number) for number in range(part, 2500, 2)]
            self.client.push({**self.labels, "part": str(part)}, entries)
        assert [int(line) for line in self.stored()] == list(range(2500))
        newest = self.client.query(self.selector, limit=1200)
        assert [line.timestamp - first for line in newest] == list(range(2499, 1299, -1))
        ranged = self.client.query(self.selector, start=first + 3, end=first + 5)
        assert [line.line for line in ranged] == ["4", "3"]
        assert list(self.client.query(self.selector, limit=0)) == []

    def test_query_pages_within_one_timestamp(self) -> None:
        now = datetime.now(timezone.utc) - timedelta(seconds=1)
        self.client.push(self.labels, [Entry(str(number), now) for number in range(2000)])
        for direction in ("forward", "backward"):
            lines = self.client.query(self.selector, start=now, direction=direction)
            assert sorted(int(line.line) for line in lines) == list(range(2000))

    def test_metrics_labels_and_metadata(self) -> None:
        then = datetime.now(timezone.utc) - timedelta(minutes=2)
        self.client.push(self.labels, [Entry("a", then, {"order": "17"}), Entry("b", then)])
        [series] = self.client.metrics(f"sum by (app) (count_over_time({self.selector}[10m]))", start=then, step=30)
        assert (series.labels, series.values[-1][1]) == (self.labels, 2.0)
        assert series.values[-1][0] - series.values[-2][0] == 30
        assert "app" in self.client.labels()
        assert self.labels["app"] in self.client.label_values("app", start=then)
        assert self.client.label_values("unknown") == []
        [line] = self.client.query(self.selector + ' | order="17"')
        assert (line.line, line.labels["order"]) == ("a", "17")

    def test_query_of_the_wrong_kind_names_the_method(self) -> None:
        with self.assertRaisesRegex(TailwaterError, r"use metrics\(\)"):
            list(self.client.query(f"rate({self.selector}[1m])"))
        with self.assertRaisesRegex(TailwaterError, r"use query\(\)"):
            self.client.metrics(self.selector)

    def test_retried_push_counts_once(self) -> None:
        self.proxy.answers_to_lose = 2
        self.client.push(self.labels, ["same", "same"])
        self.client.push(self.labels, ["same"])
        assert self.proxy.count("POST /loki/api/v1/push") == 4
        assert self.stored() == ["same"] * 3

    def test_refused_push_is_not_retried(self) -> None:
        with self.assertRaisesRegex(TailwaterError, "too old") as caught:
            self.client.push(self.labels, [Entry("a", datetime(2001, 1, 1, tzinfo=timezone.utc))])
        assert (caught.exception.status, caught.exception.code) == (400, "bad_request")
        with self.assertRaises(TypeError):
            self.client.push(self.labels, "a line")
        self.client.push(self.labels, [])
        assert self.proxy.count("POST ") == 1

    def test_credentials_are_refused_with_401_and_403(self) -> None:
        for token, status in ((None, 401), ("wrong", 401), (self.server.add_token("push"), 403), ("a\nb", None)):
            with self.assertRaises(AuthError) as caught:
                Client(token, self.server.url).labels()
            assert caught.exception.status == status

    def test_environment_supplies_token_and_address(self) -> None:
        token = str(self.server.token)
        with mock.patch.dict(os.environ, LOKI_BEARER_TOKEN=token, LOKI_ADDR=self.proxy.url):
            Client().labels()
        own = {"TAILWATER_TOKEN": token, "TAILWATER_ADDR": self.server.url + "/"}
        with mock.patch.dict(os.environ, own, LOKI_BEARER_TOKEN="wrong", LOKI_ADDR=self.proxy.url):  # noqa: S106
            Client().labels()
        assert self.proxy.count("GET ") == 1

    def test_pusher_sends_full_batches_and_the_rest_at_close(self) -> None:
        with self.client.pusher(self.labels, max_batch=100, max_wait=3600) as pusher:
            for number in range(100):
                assert pusher.log(str(number))
            wait_for(lambda: len(self.stored()) == 100)
            pusher.log(Entry("100"))
        assert [number_of(line) for line in self.stored()] == list(range(101))
        with self.assertRaisesRegex(TailwaterError, "closed"):
            pusher.log("late")

    def test_pusher_drops_the_oldest_while_the_server_is_away(self) -> None:
        client = self.enter(Client(self.server.token, self.proxy.url, timeout=0.5))
        pusher = client.pusher(self.labels, max_wait=0.05, max_buffered=3)
        self.proxy.go_down()
        pusher.log("in flight")
        with self.assertRaises(Unavailable):
            pusher.flush()
        assert [pusher.log(line) for line in "abcde"] == [True, True, True, False, False]
        self.proxy.is_down = False
        wait_for(lambda: self.stored() == ["in flight", "c", "d", "e"])
        assert pusher.dropped == 2

    def test_pusher_reports_a_refusal_and_continues(self) -> None:
        pusher = self.client.pusher(self.labels)
        pusher.log(Entry("old", 10**18))
        with self.assertRaisesRegex(TailwaterError, "too old"):
            pusher.flush()
        pusher.log("new")
        self.client.close()
        assert (self.stored(), pusher.dropped) == (["new"], 1)
