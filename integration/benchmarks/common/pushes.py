"""The JSON form of Loki's pushes, and the units of their times."""

from typing import TypedDict

PUSH_PATH = "/loki/api/v1/push"
NANOS = 10**9
DAY_SECONDS = 86_400

Labels = dict[str, str]


class Stream(TypedDict):
    stream: Labels
    values: list[tuple[str, str]]
