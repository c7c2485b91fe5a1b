"""The CPU time per pushed line, by the number of different queries."""

import math
import statistics
import tempfile
import time
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from ..common.products import Contender, Product
from ..common.servers import RequestError, Server
from .crowd import Crowd, Tail, open_json_lines, open_websocket
from .load import FIRST_VALUE, Kind, Pusher
from .servers import count_alerted_lines, run_servers, wait_for_alerts, write_alerts

LINES_PER_SECOND = 20_000
SETTLE_SECONDS = 3
# A hit that has not come this long after the last push counts as missed.
LATE_SECONDS = 10
# The most by which the cost may exceed that of the fewest queries.
MAX_FACTOR = {Kind.THRESHOLD: 5}
USUAL_MAX_FACTOR = 3


@dataclass(frozen=True)
class Cost:
    idle_cores: float
    micros_per_line: float
    lines_per_second: float
    p50_ms: float
    missed_share: float
    resident_mib: float

    def keeps_up(self) -> bool:
        return self.missed_share == 0 and self.lines_per_second >= 0.95 * LINES_PER_SECOND


def open_tail(product: Product, port: int, kind: Kind, number: int) -> Tail:
    if product is not Product.VICTORIALOGS:
        return open_websocket(port, {"query": kind.query(number), "start": time.time_ns()})
    # It parses JSON lines as they arrive. With a stream selector, it would overlook new streams.
    value = FIRST_VALUE + number
    filters = {Kind.LABEL: f"pod:=p-{value}", Kind.METADATA: f"trace_id:=t-{value}", Kind.THRESHOLD: f"ms:>{value}"}
    return open_json_lines(port, f"app:=pay {filters.get(kind, f'customer:=k-{value}')}")


def sum_cpu_seconds(servers: list[Server]) -> float:
    return sum(server.cpu_seconds() for server in servers)


def measure(contender: Contender, kind: Kind, count: int, seconds: int, queriers: int) -> Cost:
    with tempfile.TemporaryDirectory() as name, closing(Crowd()) as crowd:
        is_alert = kind is Kind.ALERT
        sections = write_alerts(Path(name), [kind.query(number) for number in range(count)]) if is_alert else ""
        with run_servers(contender, Path(name), queriers, sections) as servers:
            pusher = Pusher(servers[0].port, kind, count, contender.product.push_path)
            if is_alert:
                wait_for_alerts(servers[-1], count)
            for number in range(0 if is_alert else count):
                crowd.add(open_tail(contender.product, servers[-1].port, kind, number))
            time.sleep(SETTLE_SECONDS)

            before = sum_cpu_seconds(servers)
            time.sleep(seconds)
            idle_cores = (sum_cpu_seconds(servers) - before) / seconds

            pusher.push_steadily(LINES_PER_SECOND, SETTLE_SECONDS)
            before = sum_cpu_seconds(servers)
            began = time.monotonic()
            lines = pusher.push_steadily(LINES_PER_SECOND, seconds)
            took = time.monotonic() - began
            cpu_seconds = sum_cpu_seconds(servers) - before - idle_cores * took

            crowd.wait_for_hits(pusher.hits, SETTLE_SECONDS if is_alert else LATE_SECONDS)
            right = (pusher.target_of(hit) == number for number, it in enumerate(crowd.tails) for hit in set(it.hits))
            found = count_alerted_lines(servers[-1]) if is_alert else sum(right)
            p50 = statistics.median(crowd.latencies or [math.nan]) * 1000
            resident = sum(server.resident_bytes() for server in servers) / 2**20
            return Cost(idle_cores, cpu_seconds / lines * 1e6, lines / took, p50, 1 - found / pusher.hits, resident)


def run(contenders: list[Contender], kinds: list[Kind], counts: list[int], seconds: int, queriers: int) -> bool:
    """Prints a table. Returns false if Tailwater misses a line or a goal."""
    is_good = True
    print("| kind | server | queries | idle cores | µs per line | factor | lines/s | p50, ms | missed | MiB |")
    print("|---" * 10 + "|")
    for kind in kinds:
        for contender in contenders:
            is_ours = contender.product is Product.TAILWATER
            if is_ours or (kind is not Kind.ALERT and not queriers):
                is_good &= run_counts(contender, kind, counts, seconds, queriers) or not is_ours
    return is_good


def run_counts(contender: Contender, kind: Kind, counts: list[int], seconds: int, queriers: int) -> bool:
    """Prints a row for each count, up to the first with which the server does not keep up."""
    costs: list[Cost] = []
    for count in counts:
        head = f"| {kind.name.lower()} | {contender.name} | {count:,} |"
        try:
            cost = measure(contender, kind, count, seconds, queriers)
        except (RequestError, OSError) as error:
            print(f"{head} failed: {error} |", flush=True)
            return False

        costs.append(cost)
        factor = cost.micros_per_line / costs[0].micros_per_line
        figures = f"{cost.idle_cores:.3f} | {cost.micros_per_line:.1f} | {factor:.1f} | {cost.lines_per_second:,.0f}"
        figures += f" | {cost.p50_ms:,.1f} | {cost.missed_share:.1%} | {cost.resident_mib:.0f}"
        print(f"{head} {figures} |", flush=True)
        if not cost.keeps_up():
            return False
    return costs[-1].micros_per_line <= MAX_FACTOR.get(kind, USUAL_MAX_FACTOR) * costs[0].micros_per_line
