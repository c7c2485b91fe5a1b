"""The layouts in which the services of the shop write their JSON.

A layout is a set of templates for Python's `%` operator. All layouts keep each fact at the same
path, so the same questions work.
"""

import json
import random
import re
from dataclasses import dataclass

Document = dict[str, object]
Facts = dict[str, str | int | float]

# A placeholder in angle brackets stands for a JSON number.
NUMBER_PLACEHOLDER = re.compile(r'"<(.*?)>"')

HEAD: Document = {"time": "%(time)s", "level": "%(level)s", "service": "%(app)s", "host": "%(pod)s"}
TAIL: Document = {"trace_id": "%(trace)032x", "user_id": "u%(user)d"}
EVENTS: dict[str, Document] = {
    "request": {
        "msg": "request completed",
        "http": {"method": "%(method)s", "route": "%(route)s", "status": "<%(status)d>", "bytes": "<%(bytes)d>"},
        "duration_ms": "<%(duration).1f>",
    },
    "cache": {"msg": "cache %(outcome)s", "key": "%(word)s:%(key)d", "ttl": "<%(ttl)d>"},
    "failure": {"msg": "upstream call failed", "error": "dial tcp 10.4.%(subnet)d.%(host)d:5432: %(cause)s"},
}

OPTIONAL_MEMBERS: Document = {
    "span_id": "%(span)016x",
    "attempt": "<%(attempt)d>",
    "sampled": True,
    "parent": None,
    "note": 'said "try again" to C:\\queue\tat caf\u00e9',
    "referer": "https://shop.example/offers/%(offer)d",
    "client": {"version": "4.%(attempt)d.0", "device": {"os": "android", "tablet": False}},
    "items": [{"sku": "<%(offer)d>", "count": "<%(attempt)d>"}, {"sku": 17, "count": 1}],
}
OPTIONAL_MEMBERS_PER_SERVICE = 4
TAGS = ["web", "eu-west", "canary", "beta"]
SEPARATORS = [(",", ":"), (", ", ": "), (",", ": ")]

# Templates per event of a varied layout. Each has its own optional members and list of tags.
VARIANTS = 32


@dataclass(frozen=True)
class Layout:
    templates: dict[str, list[str]]
    escapes_slashes: bool = False

    def render(self, event: str, facts: Facts, rng: random.Random) -> str:
        templates = self.templates[event]
        if len(templates) == 1:
            return templates[0] % facts
        facts["span"] = rng.getrandbits(64)
        facts["attempt"] = rng.getrandbits(2)
        facts["offer"] = rng.getrandbits(10)
        line = templates[int(rng.random() * len(templates))] % facts
        return line.replace("/", "\\/") if self.escapes_slashes else line


def template(document: Document, separators: tuple[str, str]) -> str:
    return NUMBER_PLACEHOLDER.sub(r"\1", json.dumps(document, separators=separators))


def uniform_layout() -> Layout:
    return Layout({event: [template(HEAD | members | TAIL, SEPARATORS[0])] for event, members in EVENTS.items()})


def varied_layout(service_number: int) -> Layout:
    rng = random.Random(service_number)
    separators = SEPARATORS[service_number % len(SEPARATORS)]
    optional_keys = rng.sample(list(OPTIONAL_MEMBERS), OPTIONAL_MEMBERS_PER_SERVICE)
    key_order = [*HEAD, *TAIL, *optional_keys, "tags", *sorted({key for event in EVENTS.values() for key in event})]
    rng.shuffle(key_order)

    def variant(members: Document) -> str:
        document = HEAD | members | TAIL
        document |= {key: OPTIONAL_MEMBERS[key] for key in optional_keys if rng.random() < 0.3}
        if service_number % 2 == 0:
            document["tags"] = rng.sample(TAGS, rng.randrange(len(TAGS)))
        return template({key: document[key] for key in key_order if key in document}, separators)

    templates = {event: [variant(members) for _ in range(VARIANTS)] for event, members in EVENTS.items()}
    return Layout(templates, escapes_slashes=service_number % 4 == 1)
