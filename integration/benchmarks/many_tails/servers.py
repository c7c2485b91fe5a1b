"""One server, or an ingester with separate queriers, with the limits that many tails need."""

import json
import signal
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from ..common.products import Contender, run_contender
from ..common.servers import LOOPBACK, RequestError, Server, pick_port

# It continues the section `limits_config`.
LIMITS = "  max_concurrent_tail_requests: 20000\n"
RULES_PER_GROUP = 100
WAIT_SECONDS = 300


@contextmanager
def run_servers(contender: Contender, folder: Path, queriers: int, sections: str = "") -> Iterator[list[Server]]:
    """Yields the server that takes pushes, and then the queriers, if there are separate ones."""
    gossip = f"{LOOPBACK}:{pick_port()}"
    if queriers:
        sections += f"storage: {{url: 'file://{folder}/store'}}\ncluster: {{secret: only-for-this-benchmark}}\n"

    with ExitStack() as stack:
        servers = []
        for number in range(queriers + 1):
            arguments = []
            if queriers:
                arguments = ["--target", "querier" if number else "ingester", "--grpc-listen", f"{LOOPBACK}:0"]
                arguments += ["--gossip-listen", f"{LOOPBACK}:0", "--join", gossip] if number else []
                arguments += [] if number else ["--gossip-listen", gossip]
            own = folder / f"server-{number}"
            own.mkdir()
            running = run_contender(contender, own, None, LIMITS + sections, arguments, signal.SIGKILL)
            servers.append(stack.enter_context(running))
        yield servers


def write_alerts(folder: Path, queries: list[str]) -> str:
    """Returns the settings with which a server runs an alert on the lines of each query."""
    directory = folder / "rules/fake"
    directory.mkdir(parents=True)
    rules = [{"alert": f"Rule{number}", "expr": query} for number, query in enumerate(queries)]
    for first in range(0, len(rules), RULES_PER_GROUP):
        group = {"name": f"g{first}", "interval": "10s", "rules": rules[first : first + RULES_PER_GROUP]}
        (directory / f"g{first}.yaml").write_text(json.dumps({"groups": [group]}))
    return f"ruler: {{storage: {{type: local, local: {{directory: '{directory.parent}'}}}}}}\n"


def read_rules(server: Server) -> list[dict[str, object]]:
    groups = json.loads(server.request("/prometheus/api/v1/rules"))["data"]["groups"]
    return [rule for group in groups for rule in group["rules"]]


def wait_for_alerts(server: Server, count: int) -> None:
    deadline = time.monotonic() + WAIT_SECONDS
    while sum(rule["health"] == "ok" for rule in read_rules(server)) < count:
        if time.monotonic() > deadline:
            raise RequestError(f"{server.name}: the alerts do not become healthy")
        time.sleep(2)


def count_alerted_lines(server: Server) -> int:
    alerts = json.loads(server.request("/prometheus/api/v1/alerts"))["data"]["alerts"]
    return sum(int(float(alert["value"])) for alert in alerts)
