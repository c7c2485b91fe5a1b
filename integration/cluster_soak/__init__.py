"""The parts of `integration/soak`."""
