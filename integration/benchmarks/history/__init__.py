"""The parts of `integration/bench history`."""
