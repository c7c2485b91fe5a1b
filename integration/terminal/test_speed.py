"""Cost and latency of `tailwater view`. TAILWATER_TEST_LONG=1 sets full length and rate."""

import json
import os
import select
import statistics
import sys
import time
import unittest

from support import IS_LONG, Case, eventually

SECONDS = 60 if IS_LONG else 3
# A short run may have a build without optimization.
SHARE = 1 if IS_LONG else 10
# The file that takes the figures, if `integration/bench interfaces` judges them.
FIGURES = os.environ.get("TAILWATER_TEST_FIGURES")
TIMES_ONLY = bool(os.environ.get("TAILWATER_TEST_TIMES_ONLY"))
# Figures in these units depend on the machine's speed.
TIME_UNITS = ("ms", "% of a core")


def report(name: str, value: float, bound: float, unit: str) -> None:
    """Prints a measurement. A short run tolerates a busy machine and a debug build."""
    print(f"\n  {name}: {value:.1f} {unit} (bound {bound})", end=" ", file=sys.stderr)
    if FIGURES:
        figure = {"name": f"terminal: {name}", "value": value, "bound": bound, "unit": unit}
        with open(FIGURES, "a") as file:
            print(json.dumps(figure | {"depends_on_machine": unit in TIME_UNITS}), file=file)
    else:
        assert value <= bound * (1 if IS_LONG else 20), name


class Speed(Case):
    def test_first_line(self) -> None:
        self.push_numbered(0, 5000)
        delays = []
        for _ in range(5):
            began = time.monotonic()
            self.view("app=load").sees("n=4999;")
            delays.append(time.monotonic() - began)
        report("first line", statistics.median(delays) * 1000, 150, "ms")

    def test_a_busy_log_costs_little(self) -> None:
        pane, rate, seconds = self.view(""), 20_000 // SHARE, min(SECONDS, 10)
        pane.sees("Live")
        output, cpu, began = pane.output(), pane.cpu_seconds(), time.monotonic()
        self.flood(rate, seconds).join()
        pane.sees(f"of {rate * seconds:,} ")
        took, written = time.monotonic() - began, output.read_bytes()
        report("CPU time", (pane.cpu_seconds() - cpu) / took * 100, 25, "% of a core")
        report("frames", written.count(b"\x1b[?2026h") / took, 10, "per second")
        report("output", len(written) / took / 1000, 200, "KB/s")

    def test_a_flood_is_counted_and_delays_no_key(self) -> None:
        pane, rate = self.view("", f"--keep={200_000 if IS_LONG else 5000}"), 50_000 // SHARE
        pane.sees("Live")
        flood, delays = self.flood(rate, SECONDS), []
        while flood.is_alive():
            for state in ["Paused", "Live|behind"]:
                began = time.monotonic()
                pane.press("Space").sees(state)
                delays.append(time.monotonic() - began)
                time.sleep(0.3)
        pane.sees(rf"n={rate * SECONDS - 1};[\s\S]* of {rate * SECONDS:,}  late 0  missing 0")
        report("answer to a key, with two calls of tmux", statistics.median(delays) * 1000, 50, "ms")
        report("memory", pane.megabytes(), 200, "MB")
        pane.press("g", "g").sees("n=0;")

    @unittest.skipIf(TIMES_ONLY, "it measures no time")
    def test_an_idle_screen_writes_nothing(self) -> None:
        self.push_numbered(0, 10)
        pane = self.view("")
        pane.sees("Live   0 lines/s   shown 10 of 10")
        pane.sees("info 10")
        output = pane.output()
        time.sleep(SECONDS * 0.9)
        assert output.read_bytes() == b""

    def test_a_slow_link_delays_no_key_and_loses_no_line(self) -> None:
        _viewer, terminal = self.open_pty(self.view_command(""))
        rate, seconds, seen = 50_000 // SHARE, min(SECONDS * 2, 20), bytearray()

        def read_until(text: bytes) -> float:
            """Reads 2 KB/s, and answers requests for the cursor as a terminal does."""

            def read() -> bool:
                if select.select([terminal], [], [], 0.05)[0]:
                    asked = seen.count(b"\x1b[6n")
                    seen.extend(chunk := os.read(terminal, 100))
                    time.sleep(max(0, len(chunk) / 2000 - 0.01))
                    os.write(terminal, b"\x1b[1;1R" * (seen.count(b"\x1b[6n") - asked))
                return text in seen[start:]

            start, began = len(seen), time.monotonic()
            eventually(lambda: (text, seen[-500:]), read)
            return time.monotonic() - began

        read_until(b"Live")
        flood, delays = self.flood(rate, seconds), []
        while flood.is_alive():
            for state in [b"Paused", b"Live"]:
                os.write(terminal, b" ")
                delays.append(read_until(state))
            began = time.monotonic()
            while flood.is_alive() and time.monotonic() < began + 1:
                read_until(b"\x1b")
        # The state is written again for each key.
        counts = f"of {rate * seconds:,}  late 0  missing 0".encode()
        eventually(
            lambda: seen[-500:], lambda: os.write(terminal, b" ") and read_until(b"missing 0") and counts in seen
        )
        report("slowest answer to a key", max(delays) * 1000, 1000, "ms")
