"""OTLP from a collector: short bodies, 22 attributes of the resource, and up to 12 of the record.

The raw size counts the attributes of the resource once for each record, as Loki's data model has them.
"""

import random
import struct

from ..common.pushes import NANOS, Labels
from ..history.shop_lines import METHODS, STATUSES, USER_AGENTS, WORDS, LineWriter
from .model import (
    DRILLDOWN,
    PUSH_LINES,
    START,
    Kind,
    Push,
    Question,
    Workload,
    browse,
    count,
    draw_pods,
    draw_times,
    draw_uuid,
    format_time,
)

RESOURCES_PER_PUSH = 20
SEARCHED_FIELDS = [
    "_msg", "exception.message", "thread.name", "code.function", "code.lineno", "http.method", "http.route",
    "http.status_code", "duration_ms", "user_agent.original", "enduser.id", "retry.after", "trace_id", "span_id",
    *(f"app.{word}.id" for word in WORDS),
]  # fmt: skip


def encode_field(number: int, payload: bytes) -> bytes:
    """Returns a field of Protocol Buffers with a length."""
    head = bytearray([number << 3 | 2])
    size = len(payload)
    while size > 127:
        head.append(size & 127 | 128)
        size >>= 7
    return bytes(head) + bytes([size]) + payload


def encode_attributes(number: int, pairs: Labels) -> bytes:
    return b"".join(
        encode_field(number, encode_field(1, name.encode()) + encode_field(2, encode_field(1, value.encode())))
        for name, value in pairs.items()
    )


def draw_resource(rng: random.Random, number: int, pod: Labels) -> bytes:
    attributes = {
        "service.name": pod["app"],
        "service.version": f"1.{number % 20}.3",
        "k8s.cluster.name": "prod",
        "k8s.pod.name": pod["pod"],
        "k8s.namespace.name": pod["namespace"],
        "k8s.pod.uid": draw_uuid(rng),
        "k8s.pod.start_time": format_time((START - number * 977) * NANOS),
        "k8s.node.name": f"node-{number % 23}.compute.example",
        "k8s.pod.ip": f"10.4.{number % 23}.{number}",
        "host.name": pod["pod"],
        "host.arch": "amd64",
        "os.type": "linux",
        "os.description": "Linux 6.1.112-124.190.x86_64",
        "process.pid": "1",
        "container.id": rng.randbytes(32).hex(),
        "container.image.name": f"registry.example/shop/{pod['app']}",
        "process.runtime.name": "OpenJDK Runtime Environment",
        "process.runtime.version": "21.0.5+11-LTS",
        "process.command_line": f"/opt/java/bin/java -javaagent:/otel/agent.jar -Xmx2g -jar /app/{pod['app']}.jar",
        "telemetry.sdk.name": "opentelemetry",
        "telemetry.sdk.language": "java",
        "telemetry.sdk.version": "1.44.1",
    }
    return encode_attributes(1, attributes)


class RecordWriter:
    def __init__(self, rng: random.Random, scale: float) -> None:
        self.rng = rng
        self.ranks = LineWriter(rng.getrandbits(32), 0)
        self.traces = [rng.randbytes(16)]
        # The searched word is equally rare at every scale.
        self.deadlock_share = 0.01 / scale

    def draw_attributes(self, word: str, status: int) -> Labels:
        rng = self.rng
        pairs = {
            "thread.name": f"exec-{rng.getrandbits(4)}",
            "code.function": f"load{word.title()}",
            "code.lineno": str(len(word) * 17),
        }
        if rng.random() < 0.6:
            pairs |= {
                "http.method": rng.choice(METHODS),
                "http.route": f"/api/{word}",
                "http.status_code": str(status),
                "duration_ms": f"{rng.lognormvariate(3, 1):.1f}",
                "user_agent.original": rng.choice(USER_AGENTS),
            }
        for name in ("enduser.id", f"app.{word}.id", "retry.after"):
            if rng.random() < 0.4:
                pairs[name] = str(100_000 + self.ranks.rank(50_000))
        if status >= 500:
            pairs["exception.message"] = "deadlock found" if rng.random() < self.deadlock_share else "connection reset"
        return pairs

    def draw(self, nanos: int) -> bytes:
        rng = self.rng
        word = rng.choice(WORDS)
        status = rng.choice(STATUSES)
        if rng.random() < 0.3:
            self.traces.append(rng.randbytes(16))

        is_error = status >= 500
        body = f"Could not save {word}" if is_error else f"Loaded {word} {rng.getrandbits(20)}"
        observed = nanos + rng.getrandbits(16)
        fields = [
            struct.pack("<BQBQBB", 1 << 3 | 1, nanos, 11 << 3 | 1, observed, 2 << 3, 17 if is_error else 9),
            encode_field(3, b"ERROR" if is_error else b"INFO"),
            encode_field(5, encode_field(1, body.encode())),
            encode_attributes(6, self.draw_attributes(word, status)),
            encode_field(9, self.traces[-1]),
            encode_field(10, rng.randbytes(8)),
        ]
        return encode_field(2, b"".join(fields))


def otel(rng: random.Random, scale: float) -> Workload:
    """OpenTelemetry records with short bodies and 30 attributes"""
    resources = [draw_resource(rng, number, pod) for number, pod in enumerate(draw_pods(rng, "api", 200))]
    writer = RecordWriter(rng, scale)
    times = list(draw_times(rng, 100_000 * scale))

    pushes = []
    for first in range(0, len(times), PUSH_LINES):
        batch = times[first : first + PUSH_LINES]
        push = Push(b"", len(batch), 0, is_otlp=True)
        for number, resource in enumerate(rng.sample(resources, RESOURCES_PER_PUSH)):
            records = [writer.draw(nanos) for nanos in batch[number::RESOURCES_PER_PUSH]]
            push.body += encode_field(1, encode_field(1, resource) + encode_field(2, b"".join(records)))
            push.raw_bytes += sum(len(resource) + len(record) for record in records)
        pushes.append(push)

    every = '{k8s_cluster_name="prod"}'
    trace = writer.traces[len(writer.traces) // 3].hex()
    questions = [
        *browse(every, "*"),
        Question("newest lines", Kind.LINES, every, "*", True),
        Question("one trace ID", Kind.LINES, f'{every} | trace_id="{trace}"', f'trace_id:="{trace}"', True),
        Question("one user", Kind.LINES, f'{every} | enduser_id="102000"', 'enduser.id:="102000"', True),
        count("by level", every, "* | rename severity_text detected_level", "detected_level", True),
        count("by node", every, "*", "k8s.node.name", True),
        count("errors by route", f"{every} | http_status_code >= 500", "http.status_code:>=500", "http.route", True),
        count("a field in Drilldown", f'{every} {DRILLDOWN} | http_route!=""', "http.route:*", "http.route"),
        count("count of a word", f'{every} |= "Could"', "Could", "", True),
        Question("filter: id", Kind.FILTER, f"id:{trace}", f"{trace} or trace_id:={trace}"),
        Question(
            "filter: a word", Kind.FILTER, "deadlock", " or ".join(f"{name}:i(deadlock)" for name in SEARCHED_FIELDS)
        ),
    ]
    return Workload(pushes, questions, ["redact"])
