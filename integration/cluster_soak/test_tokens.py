"""A misread token would name other logs at each resume, and so excuse repeats that are faults."""

import base64
import gzip
import json
import unittest
from pathlib import Path

from .tokens import LOG_ID_BYTES, VERSION_AND_BINDING_BYTES, has_history_left, logs_of

CLUSTER = Path(__file__).parents[1] / "fixtures/52df84b4/cluster"
ULID_TO_BASE32 = str.maketrans("JKMNPQRSTVWXYZ", "IJKLMNOPQRSTUV")


def parse_log_id(text: str) -> bytes:
    return int(text.translate(ULID_TO_BASE32), 32).to_bytes(LOG_ID_BYTES, "big")


class Tokens(unittest.TestCase):
    def test_tokens_of_a_cluster_name_its_logs(self) -> None:
        logs = {parse_log_id(replica.name) for replica in CLUSTER.glob("*/copies/*")}
        tails = json.loads(gzip.decompress((CLUSTER / "tokens.json.gz").read_bytes()))

        self.assertEqual(len(logs), 2)
        self.assertEqual({log for tail in tails for log in logs_of(tail["token"])}, logs)

    def test_settled_losses_are_no_logs(self) -> None:
        log = b"\x07" * LOG_ID_BYTES
        start_and_delay = bytes([0, 0])
        log_and_losses = bytes([2]) + log + bytes(LOG_ID_BYTES)
        one_source = bytes([1, 0, 0])
        body = bytes(VERSION_AND_BINDING_BYTES) + start_and_delay + log_and_losses + one_source

        self.assertEqual(logs_of(base64.urlsafe_b64encode(body).decode().rstrip("=")), {log})

    def test_mark_names_no_log(self) -> None:
        self.assertEqual(logs_of(base64.urlsafe_b64encode(b"M" + b"\x01" * 60).decode().rstrip("=")), set())

    def test_only_the_flag_of_a_mark_says_that_history_is_left(self) -> None:
        outer = bytes([0x82, 0x01]) + b"\xff" * 130
        before_flags = b"M\x02" + b"\xff" * 8 + outer + b"\xff" * 8

        for flags, expected in [(0b01111, False), (0b10000, True)]:
            mark = base64.urlsafe_b64encode(before_flags + bytes([flags]) + b"\xff" * 40).decode().rstrip("=")
            self.assertEqual(has_history_left(mark), expected)
