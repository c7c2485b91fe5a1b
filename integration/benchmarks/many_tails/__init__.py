"""The parts of `integration/bench many-tails`."""
