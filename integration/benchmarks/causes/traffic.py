"""The requests of an ordinary day: visitors who click several times, probes, and the usual failures."""

import uuid
from dataclasses import dataclass
from random import Random

MEAN_CLICKS = 4
MEAN_SECONDS_PER_CLICK = 6
PROBE_SECONDS = 10
# Visits begin this long before a span, so that its start is as busy as its end.
WARM_UP_SECONDS = 120

COLOURS = ["red", "blue", "green", "black", "white", "small", "large", "plain"]
THINGS = ["mug", "shirt", "lamp", "chair", "towel", "clock", "plate", "brush", "kettle", "pillow"]
PRODUCTS = [f"{colour}-{thing}" for thing in THINGS for colour in COLOURS]
SYLLABLES = ["ka", "lo", "mi", "ra", "su", "ti", "no", "vel", "jon", "ris"]
ASSETS = ["app.js", "app.css", "logo.svg"]
WEB_PODS = ["web-1", "web-2", "web-3", "web-4"]
OLD_APP = "ShopApp/3.1 (Android 11)"

AGENTS = {
    "Mozilla/5.0 (Windows NT 10.0; Win64; x64) Chrome/131.0.0.0 Safari/537.36": 35,
    "Mozilla/5.0 (iPhone; CPU iPhone OS 18_1 like Mac OS X) Safari/604.1": 25,
    "Mozilla/5.0 (X11; Linux x86_64; rv:133.0) Gecko/20100101 Firefox/133.0": 12,
    "ShopApp/4.0 (Android 15)": 16,
    OLD_APP: 12,
}
TENANTS = {"north": 35, "south": 25, "east": 15, "west": 15, "outlet": 10}
COUNTRIES = {"US": 40, "DE": 20, "GB": 15, "BR": 13, "JP": 12}
PROVIDERS = {"card": 50, "wallet": 30, "invoice": 20}
ROUTES = {
    "/": 10,
    "/notifications": 8,
    "/reports": 4,
    "/search?q={thing}": 10,
    "/products/{product}": 22,
    "/users/{user}/cart": 9,
    "/orders/{order}": 10,
    "/checkout": 14,
    "/login": 4,
    "/static/{asset}": 8,
    "/favicon.ico": 1,
}


@dataclass(frozen=True)
class Visitor:
    user: str
    address: str
    agent: str
    tenant: str
    country: str


@dataclass
class Request:
    """A request, and the way in which the programs treat it."""

    id: str
    # Seconds after the start of the range. Those of the baseline are negative.
    second: float
    visitor: Visitor
    path: str
    web_pod: str
    orders_pod: str
    web_ms: float
    payment_ms: float
    provider: str
    amount: int
    cache: str
    web_version: str = "2.3.9"
    payments_version: str = "1.7.0"
    # The status with which the front answers, without saying why.
    status: int | None = None
    fault: str = ""
    # The service or pod whose lines do not arrive.
    silent: str = ""

    @property
    def method(self) -> str:
        return "POST" if self.path in ("/checkout", "/login") else "GET"

    def pod_of(self, service: str) -> str:
        return {"web": self.web_pod, "orders": self.orders_pod}.get(service, f"{service}-1")


def pick(rng: Random, weights: dict[str, int]) -> str:
    return rng.choices(list(weights), list(weights.values()))[0]


def make_visitor(rng: Random) -> Visitor:
    user = "".join(rng.choices(SYLLABLES, k=3))
    address = f"198.18.{rng.randrange(256)}.{rng.randrange(1, 255)}"
    return Visitor(user, address, pick(rng, AGENTS), pick(rng, TENANTS), pick(rng, COUNTRIES))


def make_request(rng: Random, second: float, visitor: Visitor, route: str) -> Request:
    product = rng.choices(PRODUCTS, [1 / rank for rank in range(1, len(PRODUCTS) + 1)])[0]
    path = route.format(
        thing=rng.choice(THINGS),
        product=product,
        user=visitor.user,
        order=rng.randrange(10**6),
        asset=rng.choice(ASSETS),
    )
    request = Request(
        id=str(uuid.UUID(int=rng.getrandbits(128), version=4)),
        second=second,
        visitor=visitor,
        path=path,
        web_pod=rng.choice(WEB_PODS),
        orders_pod=f"orders-{rng.randint(1, 3)}",
        web_ms=rng.lognormvariate(2.7, 0.9),
        payment_ms=rng.lognormvariate(3.8, 0.5),
        provider=pick(rng, PROVIDERS),
        amount=round(rng.lognormvariate(8, 0.8)),
        cache=pick(rng, {"hit": 85, "miss": 15}),
    )

    if rng.random() < 0.005:
        request.status = 503
    elif rng.random() < 0.015:
        request.fault = "recommendations"
    elif path == "/login" and rng.random() < 0.2:
        request.status = 401
    elif path == "/checkout" and rng.random() < 0.06:
        request.fault = "declined"
    return request


def make_traffic(rng: Random, start: int, end: int, clicks_per_second: float) -> list[Request]:
    prober = Visitor("", "10.0.0.1", "kube-probe/1.31", "", "")
    requests = [make_request(rng, second, prober, "/health") for second in range(start, end, PROBE_SECONDS)]

    arrival = float(start - WARM_UP_SECONDS)
    while (arrival := arrival + rng.expovariate(clicks_per_second / MEAN_CLICKS)) < end:
        visitor = make_visitor(rng)
        second = arrival
        while second < end:
            if second >= start:
                requests.append(make_request(rng, second, visitor, pick(rng, ROUTES)))
            if rng.random() < 1 / MEAN_CLICKS:
                break
            second += rng.expovariate(1 / MEAN_SECONDS_PER_CLICK)
    return requests
