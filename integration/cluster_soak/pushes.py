"""Senders that behave like agents: one push at a time, to any member, until it is acknowledged."""

import asyncio
import json
import random
import time
from collections import defaultdict
from collections.abc import Callable

from benchmarks.common.pushes import Stream

from .ledger import APP, STREAMS_PER_PUSH, Ledger, Push
from .members import Cluster, Member, Response, request

BATCH_SECONDS = 0.5
MAX_BATCH_LINES = 2000
MAX_BACKOFF_SECONDS = 4

# Each sender begins new streams after this time, as if its pods were replaced.
POD_SECONDS = 60


def streams_of(ledger: Ledger, push: Push) -> list[Stream]:
    values = defaultdict(list)
    for number in push.numbers:
        values[ledger.stream(number)].append((str(ledger.timestamp(number)), ledger.text(number)))
    return [{"stream": {"app": APP, "pod": pod}, "values": entries} for pod, entries in values.items()]


class Sender:
    def __init__(self, cluster: Cluster, ledger: Ledger, name: str, choices: random.Random) -> None:
        self._cluster = cluster
        self._report = cluster.report
        self._ledger = ledger
        self._name = name
        self._choices = choices

    async def run(self, lines_per_second: Callable[[], float], stop: asyncio.Event) -> None:
        began = time.monotonic()
        batched_at = began
        while not stop.is_set():
            await asyncio.sleep(BATCH_SECONDS * self._choices.uniform(0.5, 1.5))
            now = time.monotonic()
            due = round((now - batched_at) * lines_per_second())
            lines = min(max(due, STREAMS_PER_PUSH), MAX_BATCH_LINES)
            batched_at = now

            pod = f"{self._name}-{int((now - began) // POD_SECONDS)}"
            await self._deliver(self._ledger.add(lines, pod, self._ledger.now()))

    async def _send(self, member: Member, push: Push) -> Response:
        body = {"streams": streams_of(self._ledger, push)}
        return await request(member.port, "/loki/api/v1/push", tenant=self._ledger.tenant, body=body)

    def _is_stored(self, response: Response) -> bool:
        return response.status == 204

    async def _deliver(self, push: Push) -> None:
        name = f"the push of {self._ledger.tenant} with the lines {push.numbers[0]} to {push.numbers[-1]}"
        began = time.monotonic()
        backoff = BATCH_SECONDS
        while time.monotonic() < began + self._cluster.patience:
            member = self._cluster.pick(self._choices)
            push.copies += 1
            sent_at = time.monotonic()
            response = await self._send(member, push)
            self._report.note(f"{name} gets from {member.name}: {response}")

            if self._is_stored(response):
                push.acknowledged_at = time.time_ns()
                self._report.counts["lines acknowledged"] += len(push.numbers)
                self._report.counts["pushes acknowledged"] += 1
                self._report.counts["pushes acknowledged after an attempt that may have been stored"] += push.copies > 1
                self._report.measure("wait of a push, with its retries", time.monotonic() - began)
                self._report.measure("wait of a push, in its last attempt", time.monotonic() - sent_at)
                return

            # The load is far below all limits, so 429 is a fault too.
            if response.status and response.status < 500:
                self._report.fail(f"{name} is refused by {member.name}: {response}")
                return

            self._cluster.failed_pushes.append((member, sent_at))
            if not response.was_sent:
                push.copies -= 1
            self._report.counts[f"pushes retried after {response.status or 'no answer'}"] += 1
            await asyncio.sleep(backoff)
            backoff = min(2 * backoff, MAX_BACKOFF_SECONDS)
        self._report.fail(f"{name} is not acknowledged in {self._cluster.patience:.0f} s")


class BulkSender(Sender):
    """An Elasticsearch shipper, which repeats the whole request after an error."""

    async def _send(self, member: Member, push: Push) -> Response:
        body = "".join(f'{{"create":{{"_index":"{APP}"}}}}\n{self._ledger.text(number)}\n' for number in push.numbers)
        path = "/insert/elasticsearch/_bulk"
        parameters = {"_stream_fields": "app,pod"}
        return await request(member.port, path, parameters, tenant=self._ledger.tenant, body=body.encode())

    def _is_stored(self, response: Response) -> bool:
        return response.status == 200 and not json.loads(response.text)["errors"]
