"""The parts of `integration/history-bench`."""
