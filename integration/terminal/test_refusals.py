"""Parts of a query that the viewer cannot apply."""

import time

from support import SECOND, Case


class Refusals(Case):
    def test_context_is_left_out_and_no_match_is_lost(self) -> None:
        start = time.time_ns() - 1000 * SECOND
        self.push("many", ((start + n * SECOND // 10, f"HIT {n};") for n in range(2500)))
        self.push("few", [(start - 100 * SECOND, "old"), (start + 900 * SECOND, "HIT last")])

        pane = self.view('{app=~".+"} |= "HIT" | context 1', size=(80, 24))
        pane.sees("context is ignored here; c shows the lines around a match")
        pane.sees("of 2,501")
        pane.press("g", "g").sees("HIT 0;")

    def test_or_that_joins_nothing_is_refused(self) -> None:
        self.push("api", [(time.time_ns(), "taken")])
        pane = self.view("app=api")
        pane.sees("shown 1 of 1")
        pane.press("/", "app=api OR status>=500", "Enter").sees("OR joins only texts")
        pane.sees("shown 1 of 1")
