"""The incidents with their true causes, and the ranges in which nothing happens.

Every third case of each list is held out: its answer is not looked at while the ranking is changed.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from random import Random

from .traffic import OLD_APP, ROUTES, Request, make_request, make_traffic, make_visitor, pick

RANGE_SECONDS = 600
CLICKS_PER_SECOND = 1.1
ERRORS = ' | detected_level="error"'


@dataclass(frozen=True)
class Change:
    """Sets attributes in a share of the range's requests whose attributes match some patterns."""

    where: Mapping[str, str]
    to: Mapping[str, str | int]
    share: float = 1
    since_second: int = 0

    def apply(self, requests: list[Request], rng: Random) -> None:
        for request in requests:
            attributes = vars(request) | vars(request.visitor)
            matches = all(re.fullmatch(pattern, attributes[name]) for name, pattern in self.where.items())
            if not matches or request.second < self.since_second or rng.random() >= self.share:
                continue
            for name, value in self.to.items():
                setattr(request, name, float(value) * rng.uniform(0.7, 1.4) if name.endswith("_ms") else value)


@dataclass(frozen=True)
class Flood:
    """Adds requests to the range, of visitors who have some attributes in common."""

    count: int
    common: Mapping[str, str]
    routes: dict[str, int] = field(default_factory=ROUTES.copy)

    def apply(self, requests: list[Request], rng: Random) -> None:
        for _ in range(self.count):
            visitor = replace(make_visitor(rng), **self.common)
            requests.append(make_request(rng, rng.uniform(0, RANGE_SECONDS), visitor, pick(rng, self.routes)))


@dataclass(frozen=True)
class Case:
    name: str
    # A pattern that the right row contains, or None if no row is right.
    cause: str | None = None
    plants: Sequence[Change | Flood] = ()
    # The services and the stages of the query.
    services: str = ".+"
    stages: str = ""
    # The length of the baseline that is asked for, and the age of the logs when the range begins.
    baseline_seconds: int = RANGE_SECONDS
    age_seconds: int = RANGE_SECONDS
    # The visits of the range, as a multiple of those before.
    growth: float = 1

    def make_requests(self, seed: int) -> list[Request]:
        """Returns both sides in a random order, so that the load of the machine slows them alike."""
        rng = Random(f"{seed} {self.name}")
        requests = make_traffic(rng, 0, RANGE_SECONDS, self.growth * CLICKS_PER_SECOND)
        for plant in self.plants:
            plant.apply(requests, rng)

        requests += make_traffic(rng, -self.age_seconds, 0, CLICKS_PER_SECOND)
        rng.shuffle(requests)
        return requests


ROLLOUT = [
    Change({"web_pod": "web-1"}, {"web_pod": "web-5", "web_version": "2.4.0"}),
    Change({"web_pod": "web-2"}, {"web_pod": "web-6", "web_version": "2.4.0"}, since_second=60),
]
CHECKOUT = {"path": "/checkout"}
ORDER = {"path": "/orders/.*"}
PRODUCT = {"path": "/products/.*"}

INCIDENTS = [
    Case(
        "slow-route-delays-others",
        "/reports",
        [Change({"path": "/reports"}, {"web_ms": 700}), Change({"path": "/|/health|/notif.*"}, {"web_ms": 600}, 0.08)],
        services="web",
    ),
    Case("bad-release", "=2.4.0", [*ROLLOUT, Change(CHECKOUT | {"web_version": "2.4.0"}, {"fault": "type-error"})]),
    Case(
        "pod-without-database",
        "=orders-2|OperationalError",
        [Change({"orders_pod": "orders-2"}, {"fault": "database-refuses"})],
    ),
    Case("slow-pod", "=web-2", [Change({"web_pod": "web-2"}, {"web_ms": 500}, 0.8)]),
    Case("missing-column", "coupon|UndefinedColumn", [Change(CHECKOUT, {"fault": "missing-column"}, 0.6)]),
    Case("slow-query", "/orders/<_>|pg_sleep", [Change(ORDER, {"fault": "slow-query"})]),
    Case("slow-route-with-names", "/products/<_>", [Change(PRODUCT, {"web_ms": 600}, 0.7)], services="nginx"),
    Case("error-with-names", "profile of user <_>", [Change({"user": ".+"}, {"fault": "profile"}, 0.15)]),
    Case("failing-route-with-names", "/users/<_>/cart", [Change({"path": "/users/.*"}, {"status": 500}, 0.8)]),
    Case("one-failing-product", "/products/red-mug", [Change({"path": "/products/red-mug"}, {"status": 500})]),
    Case("crawler", "PriceBot", [Flood(400, {"agent": "PriceBot/1.2"})]),
    Case(
        "guessed-passwords",
        "=203.0.113.9|/login",
        [Flood(200, {"address": "203.0.113.9"}, {"/login": 1}), Change({"address": "203.0.113.9"}, {"status": 401})],
        age_seconds=240,
    ),
    Case("provider-declines", "=wallet", [Change({"provider": "wallet"}, {"fault": "declined"})], services="payments"),
    Case("slow-tenant", "=east", [Change({"tenant": "east"}, {"web_ms": 800})], age_seconds=300),
    Case("slow-provider", "=card", [Change({"provider": "card"}, {"payment_ms": 900})], services="payments|orders"),
    Case("silent-service", "=orders", [Change({}, {"silent": "orders"})]),
    Case("new-service", "=fraud", [Change({}, {"fault": "fraud-checks"}, since_second=200)], age_seconds=200),
    Case("silent-pod", "=web-3", [Change({}, {"silent": "web-3"})]),
    Case("upstream-down", "/search|Connection refused", [Change({"path": "/search.*"}, {"fault": "upstream-down"})]),
    Case("old-app-is-refused", "ShopApp/3.1", [Change({"agent": re.escape(OLD_APP)}, {"status": 400}, 0.9)]),
    Case("slow-release", "=2.4.0", [*ROLLOUT, Change({"web_version": "2.4.0"}, {"web_ms": 400})], age_seconds=300),
    Case("debug-left-on", "=web-4|=debug|middleware finished", [Change({"web_pod": "web-4"}, {"fault": "debug"})]),
    Case("known-error-grows", "recommendations", [Change({}, {"fault": "recommendations"}, 0.2)], stages=ERRORS),
    Case(
        "duplicate-keys",
        "duplicate key|UniqueViolation",
        [Change(CHECKOUT, {"fault": "duplicate-key"}, 0.7)],
        baseline_seconds=3600,
        age_seconds=400,
    ),
    Case(
        "missing-asset", "main.js", [Change({"path": "/static/app.*"}, {"path": "/static/main.js"})], services="nginx"
    ),
    Case(
        "failing-pod-beside-harmless-release",
        "=web-1",
        [Change({}, {"payments_version": "1.8.0"}), Change({"web_pod": "web-1"}, {"status": 503}, 0.6)],
    ),
    Case("blocked-country", "=BR", [Change({"country": "BR"}, {"status": 403})], services="web"),
    Case("slow-route-in-rush-hour", "/search", [Change({"path": "/search.*"}, {"web_ms": 900})], growth=1.7),
    Case("cold-cache", "=miss", [Change(PRODUCT, {"cache": "miss", "web_ms": 300}, 0.8)], services="web"),
    Case(
        "late-timeouts",
        "statement timeout|QueryCanceled",
        [Change({}, {"fault": "statement-timeout"}, since_second=450)],
        stages=ERRORS,
    ),
]

QUIET_RANGES = [
    Case("quiet"),
    Case("quiet-web", services="web"),
    Case("quiet-proxy", services="nginx"),
    Case("quiet-young", baseline_seconds=3600, age_seconds=300),
    Case("quiet-very-young", age_seconds=90),
    Case("quiet-young-web", services="web", age_seconds=180),
    Case("quiet-morning", growth=1.6),
    Case("quiet-young-errors", stages=ERRORS, baseline_seconds=3600),
    Case("quiet-evening", growth=0.6),
    Case("quiet-long-baseline", baseline_seconds=1800, age_seconds=1800),
]

CASES = INCIDENTS + QUIET_RANGES
HELD_OUT = INCIDENTS[2::3] + QUIET_RANGES[2::3]
