"""Repeats each question, asking the servers in turn so that a noisy machine slows all alike."""

import functools
import re
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from pathlib import Path

from ..common.products import Contender, Product, run_contender, store_folder
from ..common.s3 import make_s3_variables
from ..common.servers import RequestError, Server, UnknownRouteError
from .asking import Run, ask, can_answer
from .bucket import serve_folder
from .corpus import Corpus
from .loading import Load, settle_seconds
from .questions import Question

# A server is not asked a question again once its runs have taken this long.
MAX_SECONDS_PER_QUESTION = 30

# The compactor's requests would be counted as those of the question. This leaves only its first
# round, which follows the start.
IDLE_COMPACTOR = {"TAILWATER_COMPACTOR_COMPACTION_INTERVAL": "24h"}
ROUND_FINISHED = re.compile(rb"^tailwater_housekeeping_rounds_total [1-9]", re.MULTILINE)

Asker = Callable[[Question], Run]


@dataclass
class Outcome:
    """The runs of one question on one server."""

    warm_ups: int
    runs: list[Run] = field(default_factory=list)
    error: str | None = None

    def median(self, figure: Callable[[Run], float]) -> float:
        return statistics.median(map(figure, self.runs[self.warm_ups :] or self.runs))

    @property
    def wall_seconds(self) -> float:
        return self.median(lambda run: run.wall_seconds)

    @property
    def is_over(self) -> bool:
        return self.error is not None or sum(run.wall_seconds for run in self.runs) >= MAX_SECONDS_PER_QUESTION


@dataclass
class Results:
    """All figures of one server."""

    contender: Contender
    folder: Path
    load: Load
    outcomes: dict[str, Outcome] = field(default_factory=dict)
    peak_mb: float | None = None
    """Peak memory up to the last question of the mean."""
    final_peak_mb: float | None = None


def ask_in_turn(question: Question, entrants: list[tuple[Results, Asker]], runs: int, warm_ups: int) -> None:
    print(f"asking: {question.name}", file=sys.stderr)
    for _ in range(warm_ups + runs):
        for results, asker in entrants:
            if not can_answer(results.contender.product, question):
                continue
            outcome = results.outcomes.setdefault(question.name, Outcome(warm_ups))
            if outcome.is_over:
                continue
            try:
                outcome.runs.append(asker(question))
            except UnknownRouteError:
                # An earlier release cannot be asked everything.
                del results.outcomes[question.name]
            except RequestError as error:
                outcome.error = str(error)


def measure_warm(all_results: list[Results], corpus: Corpus, questions: list[Question], runs: int) -> None:
    """Runs one process per server, on its local data."""
    with ExitStack() as stack:
        servers = [stack.enter_context(run_contender(results.contender, results.folder)) for results in all_results]
        for server in servers:
            server.settle(settle_seconds(corpus))
        askers: list[Asker] = [
            functools.partial(ask, server, results.contender.product, period=corpus.description.period)
            for results, server in zip(all_results, servers, strict=True)
        ]
        for question in questions:
            ask_in_turn(question, list(zip(all_results, askers, strict=True)), runs, warm_ups=1)
            for results, server in zip(all_results, servers, strict=True):
                results.final_peak_mb = server.peak_mib()
                if question.in_mean:
                    results.peak_mb = results.final_peak_mb


def wait_for_compactor(server: Server, max_seconds: float) -> None:
    deadline = time.monotonic() + max_seconds
    while not ROUND_FINISHED.search(server.request("/metrics")):
        if time.monotonic() > deadline:
            raise RequestError(f"{server.name}: the compactor's first round does not end")
        time.sleep(0.1)


def ask_cold(results: Results, corpus: Corpus, delay_seconds: float, question: Question) -> Run:
    if results.contender.product is Product.TAILWATER:
        run = ask_in_bucket(results, corpus, delay_seconds, question)
    else:
        run = ask_on_disk(results, corpus, question)

    results.final_peak_mb = max(results.final_peak_mb or 0, run.peak_mib or 0)
    if question.in_mean:
        results.peak_mb = results.final_peak_mb
    return run


def ask_on_disk(results: Results, corpus: Corpus, question: Question) -> Run:
    """VictoriaLogs cannot use a bucket, so it reads its files without any delay."""
    with run_contender(results.contender, results.folder) as server:
        server.settle(settle_seconds(corpus))
        run = ask(server, results.contender.product, question, corpus.description.period)
        return replace(run, peak_mib=server.peak_mib())


def ask_in_bucket(results: Results, corpus: Corpus, delay_seconds: float, question: Question) -> Run:
    with (
        tempfile.TemporaryDirectory(prefix="bench-history-") as empty,
        serve_folder(store_folder(results.folder), delay_seconds) as bucket,
        run_contender(results.contender, Path(empty), make_s3_variables(bucket.server_port) | IDLE_COMPACTOR) as server,
    ):
        wait_for_compactor(server, settle_seconds(corpus))
        # The requests of the start do not belong to the question.
        bucket.take_traffic()
        run = ask(server, results.contender.product, question, corpus.description.period)
        return replace(run, traffic=bucket.take_traffic(), peak_mib=server.peak_mib())


def measure_cold(
    all_results: list[Results], corpus: Corpus, questions: list[Question], runs: int, delay_seconds: float
) -> None:
    """Runs a new process for each run, with Tailwater's blocks in a bucket."""
    askers: list[Asker] = [functools.partial(ask_cold, results, corpus, delay_seconds) for results in all_results]
    for question in questions:
        ask_in_turn(question, list(zip(all_results, askers, strict=True)), runs, warm_ups=0)
