"""Sends the requests of a case to the shop, and gives each line the planned time of its request.

The programs begin each entry with a mark, `@@REQUEST SERVICE|`. Only that mark and the written time
are changed afterwards.
"""

import http.client
import json
import os
import re
import time
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from ..common.pushes import NANOS, Stream
from ..common.servers import LOOPBACK, Server
from .cases import Case
from .traffic import Request

# The start of every range, in seconds since 1970.
RANGE_START = 1_772_366_400
REQUESTS_PER_SECOND = 200
MAX_OPEN_REQUESTS = 64
# A program logs a request after it has answered.
LAST_LINES_SECONDS = 0.5

MARKED_LOGS = ["postgres.log", "backend.log", "web.log", "nginx.log"]
ENTRY = re.compile(r"^@@(\S*) (\w+) ?(\d*)\|(.*(?:\n(?!@@).*)*)", re.MULTILINE)
TIME_FORMATS = {
    r"\d\d/\w{3}/\d{4}:\d\d:\d\d:\d\d": "%d/%b/%Y:%H:%M:%S",
    r"\d{4}/\d\d/\d\d \d\d:\d\d:\d\d": "%Y/%m/%d %H:%M:%S",
    r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d": "%Y-%m-%d %H:%M:%S",
    r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d": "%Y-%m-%dT%H:%M:%S",
}


@dataclass(frozen=True)
class Entry:
    request_id: str
    service: str
    text: str


def send(proxy: Server, request: Request) -> None:
    visitor = request.visitor
    headers = {
        "Host": "shop.example",
        "User-Agent": visitor.agent,
        "X-Forwarded-For": visitor.address,
        "X-Tenant": visitor.tenant,
        "X-Country": visitor.country,
        "X-Request-Id": request.id,
        "X-Plan": json.dumps(vars(request) | {"visitor": None, "user": visitor.user}),
    }
    with closing(http.client.HTTPConnection(LOOPBACK, proxy.port, timeout=60)) as connection:
        connection.request(request.method, request.path, headers=headers)
        connection.getresponse().read()


def send_all(proxy: Server, requests: list[Request]) -> None:
    with ThreadPoolExecutor(MAX_OPEN_REQUESTS) as pool:
        answers = []
        for request in requests:
            answers.append(pool.submit(send, proxy, request))
            time.sleep(1 / REQUESTS_PER_SECOND)
        for answer in answers:
            answer.result()
    time.sleep(LAST_LINES_SECONDS)


def take_text(log: Path) -> str:
    text = log.read_text()
    os.truncate(log, 0)
    return text


def take_entries(folder: Path) -> Iterator[Entry]:
    request_of_connection = {}
    for name in MARKED_LOGS:
        for request_id, service, connection, text in ENTRY.findall(take_text(folder / name)):
            request_of_connection[connection] = request_id
            yield Entry(request_id, service, text.rstrip())

    # The format of nginx's errors is fixed, but it has the number of the connection.
    for line in take_text(folder / "nginx-error.log").splitlines():
        if found := re.search(r" \*(\d+) ", line):
            yield Entry(request_of_connection.get(found[1], ""), "nginx", line)


def replace_time(text: str, seconds: int) -> str:
    moment = datetime.fromtimestamp(seconds, UTC)
    for pattern, layout in TIME_FORMATS.items():
        text = re.sub(pattern, moment.strftime(layout), text, count=1)
    return re.sub(r'"time":\d{10}', f'"time":{seconds}', text, count=1)


def record(case: Case, seed: int, proxy: Server, folder: Path) -> list[Stream]:
    requests = {request.id: request for request in case.make_requests(seed)}
    send_all(proxy, list(requests.values()))

    pods: dict[tuple[str, str], list[tuple[str, str]]] = defaultdict(list)
    for number, entry in enumerate(take_entries(folder)):
        request = requests.get(entry.request_id)
        if request is None or request.silent in (entry.service, request.pod_of(entry.service)):
            continue
        nanos = RANGE_START * NANOS + round(request.second * NANOS) + number
        pods[entry.service, request.pod_of(entry.service)].append(
            (str(nanos), replace_time(entry.text, nanos // NANOS))
        )

    return [
        Stream(stream={"case": case.name, "app": service, "pod": pod}, values=sorted(values))
        for (service, pod), values in pods.items()
    ]
