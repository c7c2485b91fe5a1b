"""Log queries and metric queries, while the faults go on and at the end."""

import asyncio
import json
import random
import time
from collections.abc import Mapping
from typing import Any

from benchmarks.common.pushes import NANOS

from .checker import Entry, Point, Question, judge_counts, judge_lines, window_end
from .ledger import LINE_SPACING, Ledger
from .members import QUERIER, Cluster, Member, request
from .report import wait_until
from .selections import GRACE_PERIOD, WINDOW, Selection, WithoutPartner, WithPartner

PAUSE_SECONDS = 1
QUERY_TIMEOUT_SECONDS = 70
MAX_LIMIT = 5000
# The lines of a final query leave room for repeated documents within its limit.
FINAL_LINES = 3000

# A question selects at most this many lines. One with a rarer filter thus covers a longer time.
SELECTED_LINES = 1500
WEIGHTS_OF_SEVENS = (8, 6, 3, 1)

# Steps repeat, so that answers come from the cache of results too.
STEP_SECONDS = (1, 5, 30, 300)
MAX_STEPS = 60

RELATED_PAUSE_SECONDS = 3
RELATED_HISTORY = 1200 * NANOS

LINES = "log queries"
COUNTS = "metric queries"
RELATED = "queries of related lines"
FINAL = "final queries"
PROBES = "queries that probe an accident"


class Asker:
    def __init__(self, cluster: Cluster, choices: random.Random) -> None:
        self._cluster = cluster
        self._report = cluster.report
        self._choices = choices

    async def run(self, ledgers: list[Ledger], stop: asyncio.Event) -> None:
        while not stop.is_set():
            await asyncio.sleep(PAUSE_SECONDS)
            ledger = self._choices.choice(ledgers)
            if ledger.numbers:
                await self._ask_anything(ledger)

    async def ask_related(self, ledgers: list[Ledger], stop: asyncio.Event) -> None:
        while not await wait_until(stop.is_set, RELATED_PAUSE_SECONDS):
            ledger = self._choices.choice(ledgers)
            selection = self._choices.choice([WithPartner(), WithoutPartner()])
            # A warning about undecided lines would excuse all missing ones.
            newest = ledger.now() - (WINDOW + GRACE_PERIOD if isinstance(selection, WithoutPartner) else 0)
            end = self._choices.choice([newest, newest - self._choices.randrange(RELATED_HISTORY)]) // NANOS * NANOS
            await self._ask_lines(RELATED, ledger, selection, end - 2 * WINDOW, end, MAX_LIMIT, is_forward=True)

    async def read_everything(self, ledger: Ledger) -> None:
        """Reads and counts all lines of a cluster that has healed and flushed."""
        for first in ledger.numbers[::FINAL_LINES]:
            last = min(first + FINAL_LINES, len(ledger.numbers)) - 1
            start = ledger.timestamp(first) - 1
            end = ledger.timestamp(last) - 1 + LINE_SPACING
            deadline = time.monotonic() + self._cluster.patience
            while not await self._ask_lines(FINAL, ledger, Selection(), start, end, MAX_LIMIT, is_forward=True):
                if not await self._may_retry(deadline):
                    return

        step = STEP_SECONDS[-1] * NANOS
        deadline = time.monotonic() + self._cluster.patience
        while not await self._ask_counts(FINAL, ledger, Selection(), ledger.timestamp(0), ledger.now(), step):
            if not await self._may_retry(deadline):
                return

    async def read_range(self, ledger: Ledger, start: int, end: int) -> None:
        await self._ask_lines(LINES, ledger, Selection(), start, end, MAX_LIMIT, is_forward=True)

    async def count_everything(self, ledger: Ledger, member: Member | None = None) -> bool:
        """Returns true if the answer claims to be complete."""
        step = STEP_SECONDS[-1] * NANOS
        return await self._ask_counts(PROBES, ledger, Selection(), ledger.timestamp(0), ledger.now(), step, member)

    async def has_lines_before(self, ledger: Ledger, end: int) -> bool:
        """Also returns true if there is no answer."""
        parameters = {"query": Selection().query, "start": ledger.timestamp(0) - 1, "end": end, "limit": 1}
        answer = await self._ask(FINAL, ledger, parameters)
        return answer is None or bool(answer["data"]["result"])

    async def is_warned(self, ledger: Ledger, member: Member, about: str) -> bool:
        """Looks only at the warnings of an answer, and does not judge its lines."""
        seconds = (time.time_ns() - ledger.timestamp(0)) // NANOS + 1
        query = f"sum(count_over_time({Selection().query} [{seconds}s]))"
        parameters = {"query": query, "since": "1s", "step": 1}
        answer = await self._ask(PROBES, ledger, parameters, member) or {}
        return any(about in warning for warning in answer.get("warnings", []))

    async def _may_retry(self, deadline: float) -> bool:
        if time.monotonic() > deadline:
            self._report.fail("the final queries get no answer without a warning; the journal has their answers")
            return False
        await asyncio.sleep(PAUSE_SECONDS)
        return True

    async def _ask_anything(self, ledger: Ledger) -> None:
        selection = Selection("7" * self._choices.choices(range(len(WEIGHTS_OF_SEVENS)), WEIGHTS_OF_SEVENS)[0])
        newest = ledger.numbers[-1]
        last = self._choices.choice([newest, newest, self._choices.choice(ledger.numbers)])
        start = ledger.timestamp(max(0, last - SELECTED_LINES * selection.spacing)) - 1
        end = ledger.timestamp(last) - 1 + LINE_SPACING

        if self._choices.random() < 0.5:
            limit = self._choices.choice([100, MAX_LIMIT, MAX_LIMIT])
            await self._ask_lines(LINES, ledger, selection, start, end, limit, is_forward=self._choices.random() < 0.5)
        else:
            fitting = (step for step in STEP_SECONDS if end - start < step * NANOS * MAX_STEPS)
            step = next(fitting, STEP_SECONDS[-1]) * NANOS
            await self._ask_counts(COUNTS, ledger, selection, start, end, step)

    async def _ask_lines(
        self, kind: str, ledger: Ledger, selection: Selection, start: int, end: int, limit: int, *, is_forward: bool
    ) -> bool:
        """Returns true if the answer claims to be complete."""
        question = Question(selection, start, end, time.time_ns())
        direction = "forward" if is_forward else "backward"
        parameters = {"query": selection.query, "start": start, "end": end, "limit": limit, "direction": direction}
        answer = await self._ask(kind, ledger, parameters)
        if answer is None:
            return False

        entries = (
            Entry(int(value[0]), stream["stream"].get("pod", ""), value[1])
            for stream in answer["data"]["result"]
            for value in stream["values"]
        )
        is_complete = not answer.get("warnings")
        verdict = judge_lines(ledger, question, entries, limit=limit, is_forward=is_forward, is_complete=is_complete)
        for fault in verdict.faults:
            self._report.fail(f"the query {parameters} of {ledger.tenant}: {fault}")
        return is_complete

    async def _ask_counts(
        self,
        kind: str,
        ledger: Ledger,
        selection: Selection,
        start: int,
        end: int,
        step: int,
        member: Member | None = None,
    ) -> bool:
        """Returns true if the answer claims to be complete."""
        question = Question(selection, start // step * step, window_end(end, step), time.time_ns())
        query = f"sum by (pod) (count_over_time({selection.query} [{step // NANOS}s]))"
        parameters = {"query": query, "start": question.start + step, "end": question.end, "step": step // NANOS}
        answer = await self._ask(kind, ledger, parameters, member)
        if answer is None:
            return False

        counts = counts_of(answer)
        is_complete = not answer.get("warnings")
        verdict = judge_counts(ledger, question, counts, step=step, is_complete=is_complete, is_flushed=kind == FINAL)
        self._report.add(COUNTS, f"the query {parameters} of {ledger.tenant}", verdict)
        return is_complete

    async def _ask(
        self, kind: str, ledger: Ledger, parameters: Mapping[str, object], member: Member | None = None
    ) -> dict[str, Any] | None:
        # These have to warn, so they do not count against the share of complete answers.
        if self._cluster.is_store_in_doubt and kind != PROBES:
            kind += " during an accident of the store"
        member = member or self._cluster.pick(self._choices, QUERIER)
        began = time.monotonic()
        response = await request(
            member.port, "/loki/api/v1/query_range", parameters, tenant=ledger.tenant, timeout=QUERY_TIMEOUT_SECONDS
        )
        seconds = time.monotonic() - began
        name = f"the query {parameters} of {ledger.tenant} at {member.name}"

        if response.status != 200:
            self._report.counts[f"{kind}: {'failed' if response.status else 'not answered'}"] += 1
            if response.status and response.status < 500:
                self._report.fail(f"{name} is refused: {response}")
            self._report.note(f"{name} fails after {seconds:.3f} s: {response}")
            return None

        answer: dict[str, Any] = json.loads(response.text)
        self._report.counts[f"{kind}: {'with a warning' if answer.get('warnings') else 'complete'}"] += 1
        self._report.note(f"{name} takes {seconds:.3f} s, with the warnings {answer.get('warnings')}")
        return answer


def counts_of(answer: Mapping[str, Any]) -> dict[Point, float]:
    """Reads a matrix of Loki or Prometheus."""
    return {
        Point(series["metric"].get("pod", ""), round(seconds * 1000) * (NANOS // 1000)): float(value)
        for series in answer["data"]["result"]
        for seconds, value in series["values"]
    }
