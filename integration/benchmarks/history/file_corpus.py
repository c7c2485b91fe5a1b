"""Writes a corpus from real logs. Each file is one service, whose lines are spread over the period.

No line is repeated, because repetition would flatter the stored size.
"""

import itertools
import math
import re
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from ..common.pushes import NANOS, Stream
from .corpus import Description, Period, create_folder, write_description, write_part

LINES_PER_PUSH = 500
CANDIDATE_WORDS = 30
SAMPLED_LINES_PER_FILE = 2000


def read_lines(file: Path) -> Iterator[str]:
    with file.open(encoding="utf-8", errors="replace", newline="\n") as lines:
        yield from filter(None, (line.rstrip("\r\n") for line in lines))


def frequent_words(files: list[Path]) -> list[str]:
    counts: Counter[str] = Counter()
    for file in files:
        for line in itertools.islice(read_lines(file), SAMPLED_LINES_PER_FILE):
            counts.update(re.findall(r"\b[A-Za-z]{5,}\b", line))
    return [word for word, _ in counts.most_common(CANDIDATE_WORDS)]


def occurs_only_whole(word: str, text: str) -> bool:
    """LogQL searches for substrings and LogsQL for words. They agree on such a word."""
    return re.search(rf"{word}(?:\w|(?<=\w{word}))", text) is None


def interleave(line_counts: dict[Path, int], period: Period) -> Iterator[Stream]:
    """Yields runs of lines of one file each, about in the order of time."""
    rounds = math.ceil(max(line_counts.values()) / LINES_PER_PUSH)
    readers = {file: read_lines(file) for file in line_counts}
    for round_number in range(rounds):
        for file, count in line_counts.items():
            numbers = range(count * round_number // rounds, count * (round_number + 1) // rounds)
            spacing = period.seconds * NANOS // count
            # The added nanosecond keeps lines off the bounds of steps, on which servers differ.
            values = [(str(period.start * NANOS + number * spacing + 1), next(readers[file])) for number in numbers]
            if values:
                yield {"stream": {"cluster": "prod", "service_name": file.stem, "file": file.name}, "values": values}


def write_file_corpus(folder: Path, logs: Path, period: Period) -> Description:
    files = sorted(file for file in logs.glob("[!.]*") if file.is_file())
    line_counts = {file: count for file in files if (count := sum(1 for _ in read_lines(file)))}
    if not line_counts:
        raise SystemExit(f"{logs} is no folder with log files")
    create_folder(folder)
    words = frequent_words(files)
    raw_bytes = 0

    def pushes() -> Iterator[list[Stream]]:
        nonlocal raw_bytes, words
        for stream in interleave(line_counts, period):
            lines = [line for _, line in stream["values"]]
            raw_bytes += sum(len(line.encode()) for line in lines)
            text = "\n".join(lines)
            words = [word for word in words if occurs_only_whole(word, text)]
            yield [stream]

    write_part(folder, 0, pushes())
    terms = {"service": max(line_counts, key=line_counts.__getitem__).stem, "word": words[0] if words else "error"}
    description = Description("files", period, sum(line_counts.values()), raw_bytes, len(line_counts), terms)
    write_description(folder, description)
    return description
