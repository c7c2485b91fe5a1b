"""The benchmarks of `integration/bench`. Each imports from `common`, and none from another."""
