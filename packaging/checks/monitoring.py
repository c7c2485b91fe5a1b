"""The alert rules and the dashboard, compared with their tests, the manual and a server."""

import json
import re
from pathlib import Path

from .common import LOCAL, TOP, Setup, background, expect, get, report, run, wait_for, wait_until_ready

RULES = TOP / "packaging/prometheus/alerts.yaml"
TESTS = TOP / "packaging/prometheus/alerts.test.yaml"
AGENT = "127.0.0.1:9080"

# Metrics whose series begin with the first request of a tenant or a route. An alert must not depend
# on their first increase, which Prometheus cannot see.
AFTER_TRAFFIC = {
    "tailwater_ingester_bytes_total",
    "tailwater_ingester_lines_total",
    "tailwater_request_duration_seconds_bucket",
    "tailwater_request_duration_seconds_count",
}

# A member with access control has all metrics.
CONFIGURATION = """
auth: {tokens_file: tokens.yaml}
cluster: {secret: a secret of this check only}
memberlist: {bind_addr: [127.0.0.1], bind_port: 7946}
"""


def check_rules() -> None:
    run("promtool", "check", "rules", RULES)
    run("promtool", "test", "rules", TESTS)
    alerts = {rule.split()[0]: rule for rule in RULES.read_text().split("- alert: ")[1:]}
    for name, rule in alerts.items():
        expect("summary: " in rule and f"row {name}\n" in rule, f"{name} lacks a summary or its row")
        expect(f'alertname="{name}"' in TESTS.read_text(), f"{name} has no test")
    for file in ["docker/prometheus.yaml", "docker/cluster/prometheus.yaml"]:
        run("promtool", "check", "config", "--syntax-only", TOP / file)


def dashboard_queries(work: Path) -> list[str]:
    """Returns the queries of the dashboard, after promtool has parsed them."""
    panels = json.loads((TOP / "packaging/grafana/dashboard.json").read_text())["panels"]
    queries = [target["expr"] for panel in panels for target in panel.get("targets", [])]
    rules = [{"record": f"q{at}", "expr": query.replace("$__rate_interval", "1m")} for at, query in enumerate(queries)]
    (work / "queries.yaml").write_text(json.dumps({"groups": [{"name": "dashboard", "rules": rules}]}))
    run("promtool", "check", "rules", work / "queries.yaml")
    return queries


def missing(selectors: set[tuple[str, str]], page: str) -> list[str]:
    """Returns the selectors without a series. Only their matchers of equality count."""
    absent = []
    for name, matchers in sorted(selectors):
        labels = re.findall(r'\w+="[^"]*"', matchers)
        series = re.findall(rf"^{name}[{{ ].*", page, re.MULTILINE)
        if not any(all(label in line for label in labels) for line in series):
            absent.append(f"{name} {labels}" if labels else name)
    return sorted(set(absent))


def check(setup: Setup) -> None:
    work = setup.work
    check_rules()
    text = "\n".join([RULES.read_text(), *dashboard_queries(work)])
    selectors = set(re.findall(r"\b((?:tailwater|process)_\w+)(\{[^}]*\})?", text))
    of_agent = {selector for selector in selectors if selector[0].startswith("tailwater_agent_")}
    selectors -= of_agent

    run("tar", "-xzf", setup.package("*-linux-*.tar.gz"), "--strip-components=1", cwd=work)
    tailwater = work / "bin/tailwater"
    (work / "tailwater.yaml").write_text(CONFIGURATION)
    create = ["token", "create", "check", "--role", "admin", "--tenant", "*", "--file", "tokens.yaml"]
    token = run(tailwater, *create, cwd=work).strip()
    with background(tailwater, "serve", "--config", "tailwater.yaml", cwd=work):
        wait_until_ready()
        absent = missing({s for s in selectors if s[0] not in AFTER_TRAFFIC}, get(f"{LOCAL}/metrics", token))
        expect(not absent, f"a new server lacks {absent}")
        push = ["push", "--bearer-token", token, "--org-id", "shop", "--label", "job=check"]
        run(tailwater, *push, stdin="a line\n")
        absent = missing(selectors, get(f"{LOCAL}/metrics", token))
        expect(not absent, f"after a push, the server lacks {absent}")
    agent = ["agent", "--addr", LOCAL, "--metrics-listen", AGENT, "--state", "agent.state", "*.log"]
    with background(tailwater, *agent, cwd=work):
        wait_for("the metrics of an agent", lambda: not missing(of_agent, get(f"http://{AGENT}/metrics")))
    report(f"monitoring: the rules pass their tests, and {len({name for name, _ in selectors})} metrics exist")
