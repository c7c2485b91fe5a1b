"""Measures what many different tails and alerts cost, and how they behave under stress.

  cost      CPU time per pushed line beyond idling, at 20,000 lines a second, of which 1 % match one query each
  overload  the latency of another tenant, while 400 tails fall behind
  memory    the peak memory of 80 long histories, under a budget of 128 MiB
  failover  2,000 tails that resume after their querier was killed

A SERVER is tailwater=BINARY, victorialogs=BINARY or loki=BINARY. A suffix tells builds apart, as in
tailwater-old=BINARY. Only `cost` runs the other products, for as long as they keep up. The exit code is 1
if Tailwater misses a line or a goal.
"""

import argparse
import resource

from ..common.products import Product, parse_contender
from . import cost, stress
from .load import Kind

STRESSES = {"overload": stress.run_overload, "memory": stress.run_memory, "failover": stress.run_failover}
KINDS = {kind.name.lower(): kind for kind in Kind}


def main(parser: argparse.ArgumentParser, arguments: list[str]) -> int:
    parser.add_argument("scenario", choices=["cost", *STRESSES])
    parser.add_argument("servers", type=parse_contender, nargs="+", metavar="SERVER")
    parser.add_argument("--kinds", choices=KINDS, nargs="+", default=list(KINDS), help="kinds of queries (all)")
    parser.add_argument("--counts", type=int, nargs="+", default=[10, 100, 1000, 10_000], help="numbers of queries")
    parser.add_argument("--seconds", type=int, default=10, help="duration of idling, and of the load (10)")
    parser.add_argument("--querier", action="store_true", help="tail at a separate querier, and count both processes")
    options = parser.parse_args(arguments)

    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))

    if options.scenario == "cost":
        kinds = [KINDS[name] for name in options.kinds]
        return int(not cost.run(options.servers, kinds, options.counts, options.seconds, int(options.querier)))
    ours = [contender for contender in options.servers if contender.product is Product.TAILWATER]
    results = [STRESSES[options.scenario](contender) for contender in ours]
    return int(not all(results))
