"""Reads fields of resume tokens. See pkg/querier/src/resume/FORMAT.md and docs/formats/mark.md."""

import base64
import io

VERSION_AND_BINDING_BYTES = 17
LOG_ID_BYTES = 16
MARK = b"M"
MARK_HEADER_BYTES = 10
QUERY_HASH_BYTES = 8
HAS_HISTORY = 16


def logs_of(token: str) -> set[bytes]:
    body = io.BytesIO(base64.urlsafe_b64decode(token + "=="))
    # The tokens of `in` and `not in` are marks. They name no log here, so no repeat is excused.
    if body.read(1) == MARK:
        return set()

    body.seek(VERSION_AND_BINDING_BYTES)
    _start = read_number(body)
    _delay = read_number(body)
    entries = [body.read(LOG_ID_BYTES) for _ in range(read_number(body))]

    # The other entries name losses.
    logs = set()
    for _ in range(read_number(body)):
        logs.add(entries[read_number(body)])
        _tenant = read_number(body)
    return logs


def has_history_left(mark: str) -> bool:
    """Takes the token of a tail with `in` or `not in`."""
    body = io.BytesIO(base64.urlsafe_b64decode(mark + "=="))
    body.seek(MARK_HEADER_BYTES)
    _outer = body.read(read_number(body))
    _query = body.read(QUERY_HASH_BYTES)
    return bool(body.read(1)[0] & HAS_HISTORY)


def read_number(body: io.BytesIO) -> int:
    byte = body.read(1)[0]
    return byte if byte < 0x80 else byte - 0x80 + (read_number(body) << 7)
