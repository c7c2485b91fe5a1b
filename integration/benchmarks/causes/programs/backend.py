"""The back of the shop, in Flask: `orders` logs text, `payments` and `fraud` log logfmt by structlog.

One process plays all pods. The header X-Plan has the `Request` of traffic.py.
"""

# The recorder installs these libraries, so the check of types does not have them.
# mypy: disable-error-code="import-not-found, import-untyped"

import json
import logging
import os
import threading
import time
from typing import Any

import flask
import psycopg2
import structlog

INSERT = "insert into orders (customer) values (%(user)s)"
SELECT = "select customer from orders where id = 1"
FAULTY_STATEMENTS = {
    "missing-column": "insert into orders (customer, coupon) values (%(user)s, null)",
    "duplicate-key": "insert into orders (id, customer) values (1, %(user)s)",
    "slow-query": "select customer, pg_sleep(0.6) from orders where id = 1",
    "statement-timeout": "select customer, pg_sleep(5) from orders where id = 1",
}

app = flask.Flask("orders")
of_thread = threading.local()


def read_plan() -> Any:
    return json.loads(flask.request.headers["X-Plan"])


class MarkedFormatter(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        text = super().format(record) if record.name == "orders" else record.getMessage()
        return f"@@{read_plan()['id']} {record.name}|{text}"


def connect(port: str) -> Any:
    connection = psycopg2.connect(host="127.0.0.1", port=port, user="shop", dbname="postgres")
    connection.autocommit = True
    return connection


def execute(statement: str) -> None:
    plan = read_plan()
    if plan["fault"] == "database-refuses":
        connect(os.environ["CLOSED_PORT"])
    if not hasattr(of_thread, "connection"):
        of_thread.connection = connect(os.environ["DATABASE_PORT"])

    with of_thread.connection.cursor() as cursor:
        cursor.execute("set application_name = %(id)s", plan)
        cursor.execute(FAULTY_STATEMENTS.get(plan["fault"], statement), plan)


def charge() -> bool:
    plan = read_plan()
    start = time.monotonic()
    time.sleep(plan["payment_ms"] / 1000)

    log = structlog.get_logger("payments").bind(
        provider=plan["provider"],
        amount=plan["amount"],
        version=plan["payments_version"],
        duration_ms=round((time.monotonic() - start) * 1000, 1),
    )
    if plan["fault"] == "declined":
        log.warning("charge declined")
        return False
    log.info("charge accepted")
    return True


def check_out() -> tuple[str, int]:
    plan = read_plan()
    if plan["fault"] == "fraud-checks":
        for rule in ("address checked", "velocity checked", "score computed"):
            structlog.get_logger("fraud").info(rule, amount=plan["amount"])
    if not charge():
        return "declined", 402

    execute(INSERT)
    app.logger.info("Created an order of %d cents for %s", plan["amount"], plan["user"])
    return "created", 201


def show_order(number: int) -> str:
    execute(SELECT)
    app.logger.info("Loaded order %d", number)
    return "order"


handler = logging.FileHandler("backend.log")
handler.setFormatter(MarkedFormatter("[%(asctime)s] %(levelname)s in %(module)s: %(message)s"))
logging.basicConfig(level=logging.INFO, handlers=[handler])
structlog.configure(
    logger_factory=structlog.stdlib.LoggerFactory(),
    processors=[
        structlog.processors.add_log_level,
        structlog.processors.TimeStamper(fmt="iso"),
        structlog.processors.LogfmtRenderer(key_order=["timestamp", "level", "event"]),
    ],
)
app.add_url_rule("/ready", "ready", lambda: "ok")
app.add_url_rule("/checkout", view_func=check_out, methods=["POST"])
app.add_url_rule("/orders/<int:number>", view_func=show_order)
