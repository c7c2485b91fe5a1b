"""Validates every example configuration of the repository against tailwater.schema.json."""

import json
import re
import textwrap
import unittest
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from jsonschema import Draft7Validator
from ruamel.yaml import YAML

TOP = Path(__file__).resolve().parents[2]
SCHEMA = json.loads((TOP / "packaging/config/tailwater.schema.json").read_text())
VALIDATOR = Draft7Validator(SCHEMA)

VALID = """
server: {http_listen_port: '${PORT:-3100}', log_level: '${LEVEL}', http_server_idle_timeout: 1m30s}
server: {http_listen_port: '3100', per_tenant_metrics: off, public_url: }
limits_config: {retention_period: 0, max_line_size: 1.5MiB, ingestion_rate_mb: 0.5, redact: 'cc,email'}
auth: {jwt: [{issuer: a, algorithms: [RS256]}, {issuer: b}]}
overrides: {shop: {ruler_alertmanager_config: {alertmanager_url: 'http://a'}, split_queries_by_interval: 1h}}
{schema_config: {configs: []}, common: {ring: {kvstore: {store: inmemory}}}, ruler_storage: {backend: s3}}
"""

INVALID = """
sever: {}
server: {http_listen_prot: 3100}
server: {http_listen_port: 70000}
server: {log_level: verbose}
ingester: {wal: {enabled: maybe}}
ingester: {wal: {sync: never}}
storage: {max_bytes: 5 gigs}
limits_config: {retention_period: 30}
limits_config: {retention_period: 30 days}
limits_config: {drop: [{name: a, query: {app="a"}}]}
overrides: {shop: {ingestion_rate: 4}}
auth: {roles: {a: {rights: [write]}}}
auth: {roles: {a: {selector: a}}}
auth: {jwt: [{isuer: a}]}
ruler: {receivers: [{name: a, slack: b}]}
ruler: {remote_write: {clients: {a: {queue_config: {capacity: -1}}}}}
"""


def parse(text: str) -> Any:
    """Reads YAML 1.2, as editors do."""
    return YAML(typ="safe", pure=True).load(text)


def find_errors(configuration: Any) -> list[str]:
    return [f"{error.json_path}: {error.message}" for error in VALIDATOR.iter_errors(configuration)]


def read_examples() -> Iterator[tuple[Path, str]]:
    """Yields the shipped YAML files and the YAML blocks of all documents."""
    for directory in ("docker", "docs", "packaging"):
        for file in (TOP / directory).rglob("*.yaml"):
            if "templates" not in file.parts:
                for document in file.read_text().split("\n---\n"):
                    yield file, document

    for pattern in ("*.md", "docs/**/*.md", "docker/**/*.md", "packaging/**/*.md", "clients/*/*.md"):
        for page in TOP.glob(pattern):
            for block in re.findall(r"```yaml\n(.*?)```", page.read_text(), re.DOTALL):
                yield page, textwrap.dedent(block)


def extract_configuration(file: Path, text: str) -> Any:
    """Returns None for other kinds of files, such as rules and manifests."""
    document = parse(text)
    if file.name == "values.yaml" or text.startswith("# values.yaml"):
        return document.get("config")
    if isinstance(document, dict) and document.keys() & SCHEMA["properties"].keys():
        return document
    return None


class Schema(unittest.TestCase):
    def test_schema_is_valid(self) -> None:
        Draft7Validator.check_schema(SCHEMA)

    def test_examples_are_valid(self) -> None:
        count = 0
        for file, text in read_examples():
            with self.subTest(file=file, text=text):
                if configuration := extract_configuration(file, text):
                    count += 1
                    self.assertEqual(find_errors(configuration), [])
        self.assertGreater(count, 25)

    def test_variables_quotes_and_loki_keys_are_valid(self) -> None:
        for text in VALID.strip().splitlines():
            with self.subTest(text):
                self.assertEqual(find_errors(parse(text)), [])

    def test_mistakes_are_found(self) -> None:
        for text in INVALID.strip().splitlines():
            with self.subTest(text):
                self.assertEqual(len(find_errors(parse(text))), 1)
