"""The parts that the benchmarks share with each other, and with `cluster_soak`."""
