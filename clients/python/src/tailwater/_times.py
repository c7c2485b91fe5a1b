"""Conversions of times. Integers are Unix nanoseconds."""

import re
import threading
import time
from datetime import datetime, timedelta, timezone
from email.utils import parsedate_to_datetime

Time = datetime | int
SECOND = 10**9

_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
_FRACTION = re.compile(r"\.(\d+)")


class _Clock:
    """Timestamps that strictly increase.

    The server takes equal lines with equal timestamps in different pushes for retries.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._last = 0

    def now(self) -> int:
        with self._lock:
            self._last = max(time.time_ns(), self._last + 1)
            return self._last


unique_now = _Clock().now


def to_nanoseconds(value: Time) -> int:
    """Converts a time. A datetime without a zone is local time, as elsewhere in Python."""
    if isinstance(value, datetime):
        return (value.astimezone(timezone.utc) - _EPOCH) // timedelta(microseconds=1) * 1000
    return value


def to_datetime(nanoseconds: int) -> datetime:
    return _EPOCH + timedelta(microseconds=nanoseconds // 1000)


def to_parameter(value: Time | None) -> str | None:
    """Returns RFC 3339, because the server guesses the unit of a number from its length."""
    if value is None:
        return None
    nanoseconds = to_nanoseconds(value)
    return f"{to_datetime(nanoseconds):%Y-%m-%dT%H:%M:%S}.{nanoseconds % SECOND:09}Z"


def parse(text: str) -> datetime:
    """Parses RFC 3339. Python 3.10 knows no `Z`, and only fractions of 3 or 6 digits."""
    text = text.replace("Z", "+00:00")
    try:
        return datetime.fromisoformat(text)
    except ValueError:
        return datetime.fromisoformat(_FRACTION.sub(lambda digits: f".{digits[1]:0<6.6}", text))


def parse_http_date(text: str | None) -> float | None:
    """Returns Unix seconds, or None if the text is no date."""
    try:
        return parsedate_to_datetime(text or "").timestamp()
    except ValueError:
        return None


def seconds_until(retry_after: str | None) -> float | None:
    """Reads the header `Retry-After`, which has seconds or a date."""
    if retry_after and retry_after.isdecimal():
        return float(retry_after)
    date = parse_http_date(retry_after)
    return None if date is None else max(0.0, date - time.time())
