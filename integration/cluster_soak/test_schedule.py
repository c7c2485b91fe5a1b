"""A run that passes must have injected each kind of fault."""

import random
import unittest

from .schedule import ENDING_ALL, Schedule

KINDS = ["kill", "pause", "stalled-disk", *sorted(ENDING_ALL)]


def inject(schedule: Schedule, count: int, *, wants_to_spare: bool = False) -> list[str]:
    kinds = []
    for _ in range(count):
        kind = schedule.choose(wants_to_spare=wants_to_spare)
        assert kind is not None
        schedule.injections[kind] += 1
        kinds.append(kind)
    return kinds


class Schedules(unittest.TestCase):
    def test_each_kind_comes_before_any_repeats(self) -> None:
        schedule = Schedule(KINDS, random.Random(1))
        first = inject(schedule, 3)
        self.assertCountEqual(first + schedule.never_injected(), KINDS)

        inject(schedule, len(KINDS) - 3)
        self.assertEqual(schedule.never_injected(), [])

    def test_chosen_kind_is_not_yet_injected(self) -> None:
        schedule = Schedule(["stalled-disk"], random.Random(1))
        self.assertEqual(schedule.choose(wants_to_spare=False), "stalled-disk")
        self.assertEqual(schedule.never_injected(), ["stalled-disk"])

    def test_sparing_waits_for_the_kinds_that_stop_all_members(self) -> None:
        schedule = Schedule(KINDS, random.Random(1))
        self.assertCountEqual(inject(schedule, len(ENDING_ALL), wants_to_spare=True), ENDING_ALL)
        self.assertFalse(schedule.is_sparing)

        self.assertEqual(set(inject(schedule, 20, wants_to_spare=True)), set(KINDS) - ENDING_ALL)
        self.assertTrue(schedule.is_sparing)

    def test_role_without_faults_is_spared_too(self) -> None:
        schedule = Schedule([], random.Random(1))
        self.assertIsNone(schedule.choose(wants_to_spare=True))
        self.assertTrue(schedule.is_sparing)
