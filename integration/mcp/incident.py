"""Plants an incident in the logs of a shop.

One of three backends shrinks its pool of connections, and says so once, in a harmless line. Soon
after, its requests queue up, and errors appear in two other services. Around it are steady errors
and other rare lines.

Usage: python3 incident.py URL    pushes the lines, and prints the cause
"""

import json
import random
import sys
import time
from collections.abc import Iterator

from support import SECOND, Entry, push

BACKENDS = ["inventory", "pricing", "accounts"]
RARE = ["certificate renewed", "cache warmed", "leader elected", "index rebuilt", "feature flags fetched"]
MILLISECOND = 1_000_000


def entry(rng: random.Random, service: str, at: int, line: str) -> Entry:
    return Entry({"service_name": service, "pod": f"{service}-{rng.randrange(3)}", "cluster": "prod"}, at, line)


def request(rng: random.Random, at: int, broken: str | None) -> Iterator[Entry]:
    trace = f"{rng.getrandbits(64):016x}"
    backend = rng.choice(BACKENDS)
    fails = backend == broken and rng.random() < 0.7
    took = 3000 if fails else rng.randrange(5, 60)
    end = at + took * MILLISECOND

    def checkout(when: int, level: str, message: str, **fields: object) -> Entry:
        record = {"level": level, "trace_id": trace, "user": rng.randrange(900), **fields, "msg": message}
        return entry(rng, "checkout", when, json.dumps(record))

    yield checkout(at, "info", f"order {rng.randrange(10**6)} received")
    if fails:
        line = f'level=warn msg="waiting for a connection" waiters={rng.randrange(5, 90)} trace_id={trace}'
        yield entry(rng, backend, at + MILLISECOND, line)
        yield checkout(end, "error", "could not place the order", err="context deadline exceeded")
    else:
        yield entry(rng, backend, at + MILLISECOND, f'level=info msg="query done" took={took}ms trace_id={trace}')
        if rng.random() < 0.04:
            yield checkout(end, "error", "payment refused", err="card declined")

    status = 502 if fails else 200
    access = f'10.0.0.{rng.randrange(250)} - - [01/Jan/2026:00:00:00 +0000] "POST /orders HTTP/1.1" {status} 17 {trace}'
    yield entry(rng, "gateway", end + MILLISECOND, access)


def plant(url: str, seed: int) -> str:
    """Pushes 50 minutes of lines, and returns the message of the cause."""
    rng = random.Random(seed)
    now = time.time_ns()
    start = now - 3000 * SECOND
    change = now - rng.randrange(600, 1200) * SECOND
    culprit = rng.choice(BACKENDS)
    cause = f"settings reloaded, pool_size is {rng.randrange(1, 4)} and was 50"

    entries = [entry(rng, culprit, change, f'level=info msg="{cause}"')]
    for at in range(start, now - 10 * SECOND, 2 * SECOND):
        entries.extend(request(rng, at, culprit if at > change + 40 * SECOND else None))
    for message in RARE:
        at = change + rng.randrange(-100, 400) * SECOND
        entries.append(entry(rng, rng.choice(["checkout", "gateway"]), at, f'level=info msg="{message}"'))

    push(url, sorted(entries, key=lambda entry: entry.time))
    return cause


if __name__ == "__main__":
    print(plant(sys.argv[1], seed=2))
