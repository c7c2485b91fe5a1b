"""Metric queries, lists and rises on a terminal of 80 x 24."""

import shlex
import time

from support import BINARY, SECOND, Case, Pane

SIZE = (80, 24)
QUERY = 'sum by (app) (count_over_time({app=~".+"}[30m])) / 3'


class Metrics(Case):
    def setUp(self) -> None:
        super().setUp()
        start = time.time_ns() - 600 * SECOND
        self.push("api", ((start + n * SECOND, "level=info taken") for n in range(500)))
        self.push("web", [(start, "level=info served")])

    def command(self, *arguments: str) -> Pane:
        return Pane(self, f"{shlex.join([BINARY, *arguments, '--addr', self.url])}; sleep 600", SIZE)

    def test_query_prints_a_table_with_curves(self) -> None:
        self.command("query", "--since", "20m", QUERY).sees(
            r"one value every 5s\napp +last +min +avg +max\napi +167 .* +▁.*▄.*█\nweb +0.333 +0.333 +0.333 +0.333 +█+$"
        )
        self.command("query", QUERY).sees(r"^app +value\napi +167  ▇{30}\nweb +0.333  ▇$")

    def test_lists_are_tables(self) -> None:
        self.command("labels").sees(r"^label +values +streams +examples\napp +2 +2  api, web$")
        self.command("fields", "app=api").sees(r"^level +text +100 % +1  info\n2 fields in 500 lines")

    def test_view_draws_a_metric_query_live(self) -> None:
        pane = self.view("--since", "20m", QUERY, size=SIZE)
        pane.sees(r'\{app="api"\}\n167 +.*█$[\s\S]*^> api +167 .*\n  web +0.333 [\s\S]*^Live   2 series')
        self.push("web", [(time.time_ns(), "one"), (time.time_ns(), "two")])
        pane.sees(r"^  web +1 ")
        pane.press("j").sees(r'\{app="web"\}[\s\S]*^> web')
        pane.press("/", "app=web", "Enter").sees("shown 3 of 3")
        pane.press("Escape").sees("Live   2 series")

        for width, height in [(20, 6), (3, 2), (200, 60)]:
            pane.tmux("resize-window", "-x", str(width), "-y", str(height))
            pane.press("k")
        pane.sees("Live   2 series")

    def test_view_shows_the_parse_error_of_a_metric_query(self) -> None:
        self.view('sum(rate({app="api"}))', size=SIZE).sees("parse error")

    def test_a_rise_that_is_over_has_an_end(self) -> None:
        start = time.time_ns() - 400 * SECOND
        self.push("pay", ((start + n * SECOND // 2, "level=error declined") for n in range(120)))
        self.view(size=SIZE).sees(r"spike from \d\d:\d\d:\d\d to about \d\d:\d\d:\d0 is over; it started in pay")
