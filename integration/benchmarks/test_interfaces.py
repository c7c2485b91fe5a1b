"""A slow machine excuses a missed bound, and a slow binary does not."""

import unittest
from collections.abc import Sequence

from .interfaces import Figure, judge

Values = Sequence[float | None]


def passes(values: Values, baseline: Values, *, depends_on_machine: bool = True) -> bool:
    figures = [Figure("figure", value, 300, "", depends_on_machine) for value in values]
    baseline_figures = [Figure("figure", value, 300, "", depends_on_machine) for value in baseline]
    [verdict] = judge(figures, baseline_figures)
    return verdict.has_passed


class Bounds(unittest.TestCase):
    def test_fast_machine_has_the_exact_bound(self) -> None:
        self.assertTrue(passes([300], [100]))
        self.assertFalse(passes([301], [100]))

    def test_slow_machine_has_a_ratio_to_the_baseline(self) -> None:
        self.assertTrue(passes([590], [500]))
        self.assertFalse(passes([610], [500]))

    def test_sizes_have_no_excuse(self) -> None:
        self.assertFalse(passes([301], [500], depends_on_machine=False))
        self.assertFalse(passes([100, 301, 100], [100], depends_on_machine=False))

    def test_one_outlier_decides_nothing(self) -> None:
        self.assertTrue(passes([500, 900, 500], [500, 500, 500]))
        self.assertFalse(passes([700, 700, 700], [500, 900, 500]))

    def test_timeout_never_passes_or_excuses(self) -> None:
        self.assertFalse(passes([100, None, 100], [100]))
        self.assertFalse(passes([301], [None]))
        self.assertFalse(passes([301], []))
