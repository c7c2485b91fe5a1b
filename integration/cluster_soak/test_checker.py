"""Shows that the checker finds each kind of fault, and excuses only what the manual allows."""

import unittest
from collections import Counter
from collections.abc import Callable, Iterable

from benchmarks.common.pushes import NANOS

from .checker import (
    Entry,
    Notification,
    Point,
    Question,
    TailCheck,
    Verdict,
    judge_alerts,
    judge_counts,
    judge_lines,
    judge_samples,
    window_end,
)
from .growth import FILES, MEMORY, POOL, THREADS, Sample, judge_growth
from .ledger import DocumentLedger, Ledger
from .selections import Selection, WithoutPartner, WithPartner

CORPUS = ["level=info msg=paid", '{"msg":"declined"}']
ALL = range(24)
EVERYTHING = Selection()
STREAMS = [f"pod-{number}" for number in range(4)]


class Case(unittest.TestCase):
    """Pushes of 8 lines at the seconds 101, 106 and 111. The second was sent twice, and the third was slow."""

    def setUp(self) -> None:
        self.ledger = Ledger("shop", CORPUS)
        for second, copies, acknowledged_at in [(101, 1, 102), (106, 2, 108), (111, 1, 130)]:
            push = self.ledger.add(8, "pod", second * NANOS)
            push.copies = copies
            push.acknowledged_at = acknowledged_at * NANOS

    def entries(self, numbers: Iterable[int]) -> list[Entry]:
        return [Entry(self.ledger.timestamp(n), self.ledger.stream(n), self.ledger.text(n)) for n in numbers]

    def question(self, asked_at: int) -> Question:
        return Question(EVERYTHING, 100 * NANOS, 115 * NANOS, asked_at * NANOS)

    def assert_fault(self, verdict: Verdict, start: str) -> None:
        self.assertEqual([fault[: len(start)] for fault in verdict.faults], [start])


class Tails(Case):
    def judge(self, entries: list[Entry], selection: Selection = EVERYTHING, first_owed: int = 0) -> Verdict:
        check = TailCheck(self.ledger, selection)
        check.first_owed = first_owed
        for entry in entries:
            check.receive(entry)
        return check.judge(len(ALL))

    def test_every_lost_line_is_found(self) -> None:
        self.assertEqual(self.judge(self.entries(ALL)), Verdict())
        for lost in ALL:
            verdict = self.judge(self.entries(number for number in ALL if number != lost))
            self.assert_fault(verdict, f"1 lost lines, from {lost} to {lost}")

    def test_repeat_needs_an_unanswered_attempt(self) -> None:
        self.assertEqual(self.judge(self.entries([*ALL, 8, 9])), Verdict(excused_repeats=2))
        self.assert_fault(self.judge(self.entries([*ALL, 7])), "1 repeated lines")
        self.assert_fault(self.judge(self.entries([*ALL, 8, 8])), "1 repeated lines")

    def test_history_is_optional_but_never_repeated(self) -> None:
        self.assertEqual(self.judge(self.entries(ALL[5:]), first_owed=8), Verdict())
        self.assert_fault(self.judge(self.entries([5, *ALL[5:]]), first_owed=8), "1 repeated lines")

    def test_only_a_further_log_excuses_a_repeat_of_the_end_of_history(self) -> None:
        for opened_at, repeated, has_found_logs, faults in [
            (110, [0], True, 0),
            (110, [0], False, 1),
            (110, [0, 0], True, 1),
            (110, [16], True, 1),
            (115, [0], True, 1),
        ]:
            check = TailCheck(self.ledger, EVERYTHING)
            for entry in self.entries([*ALL, *repeated]):
                check.receive(entry)
            check.end_connection(opened_at * NANOS, has_found_logs=has_found_logs)
            self.assertEqual(check.end_connection(opened_at * NANOS, has_found_logs=True), 0)
            self.assertEqual(len(check.judge(len(ALL)).faults), faults)

    def test_reported_loss_excuses_no_later_line(self) -> None:
        check = TailCheck(self.ledger, EVERYTHING)
        check.excuse_before(110 * NANOS)
        self.assert_fault(check.judge(len(ALL)), "8 lost lines, from 16 to 23")

    def test_reported_loss_excuses_no_line_that_was_passed_long_before(self) -> None:
        self.ledger.add(8, "pod", 400 * NANOS).acknowledged_at = 401 * NANOS
        self.ledger.add(8, "pod", 500 * NANOS).acknowledged_at = 501 * NANOS
        check = TailCheck(self.ledger, EVERYTHING)
        for entry in self.entries(number for number in range(28) if number != 5):
            check.receive(entry)
        check.end_connection(100 * NANOS, has_found_logs=False)

        check.excuse_before(450 * NANOS)
        check.excuse_before(600 * NANOS)
        self.assert_fault(check.judge(40), "1 lost lines, from 5 to 5")

    def test_line_of_an_unanswered_push_passes_earlier_ones_too(self) -> None:
        self.ledger.add(8, "pod", 400 * NANOS)
        check = TailCheck(self.ledger, EVERYTHING)
        for entry in self.entries(number for number in range(28) if number != 5):
            check.receive(entry)
        check.end_connection(100 * NANOS, has_found_logs=False)

        check.excuse_before(450 * NANOS)
        self.assert_fault(check.judge(32), "1 lost lines, from 5 to 5")

    def test_changed_and_foreign_lines_are_found(self) -> None:
        entry = self.entries([0])[0]
        for wrong in [
            entry._replace(timestamp=entry.timestamp + 1),
            entry._replace(stream="pod-1"),
            entry._replace(text=entry.text.replace("shop", "bank")),
            entry._replace(text=entry.text.replace("#0#", "#24#")),
            entry._replace(text="no number"),
        ]:
            self.assert_fault(self.judge([wrong, *self.entries(ALL)]), "1 lines that were not pushed")

    def test_filter_holds_both_ways(self) -> None:
        self.assertEqual(self.judge(self.entries([7, 17]), Selection("7")), Verdict())
        self.assert_fault(self.judge(self.entries([7]), Selection("7")), "1 lost lines")
        self.assert_fault(self.judge(self.entries([7, 8, 17]), Selection("7")), "1 lines that were not pushed or not")


class RelatedLines(unittest.TestCase):
    """The partners of the lines 72 and 17 are 77 and 12. The line 97 has none."""

    def find_faults(self, selection: Selection, numbers: list[int], pushes: list[tuple[int, int, int]]) -> list[str]:
        """Takes the size of each push, and the seconds of its lines and of its acknowledgement."""
        ledger = Ledger("shop", CORPUS)
        for lines, second, acknowledged_at in pushes:
            ledger.add(lines, "pod", second * NANOS).acknowledged_at = acknowledged_at * NANOS
        check = TailCheck(ledger, selection)
        for number in numbers:
            check.receive(Entry(ledger.timestamp(number), ledger.stream(number), ledger.text(number)))
        return [" ".join(fault.split()[:3]) for fault in check.judge(len(ledger.numbers)).faults]

    def test_line_is_owed_if_its_partner_is_within_the_window(self) -> None:
        self.assertEqual(self.find_faults(WithPartner(), [72], [(100, 100, 101)]), [])
        self.assertEqual(self.find_faults(WithPartner(), [], [(75, 100, 101), (25, 150, 151)]), ["1 lost lines,"])
        self.assertEqual(self.find_faults(WithPartner(), [], [(75, 100, 101), (25, 170, 171)]), [])

    def test_line_without_a_partner_is_foreign(self) -> None:
        self.assertEqual(self.find_faults(WithPartner(), [62, 72], [(100, 100, 101)]), ["1 lines that"])
        self.assertEqual(self.find_faults(WithPartner(), [72], [(75, 100, 101)]), ["1 lines that"])

    def test_absence_is_excused_only_by_a_late_partner(self) -> None:
        for acknowledged_at, numbers, faults in [
            (101, [97], []),
            (101, [], ["1 lost lines,"]),
            (180, [17, 97], ["1 lines that"]),
            (200, [17, 97], []),
        ]:
            pushes = [(15, 100, acknowledged_at), (85, 101, 102)]
            self.assertEqual(self.find_faults(WithoutPartner(), numbers, pushes), faults)

    def test_partner_after_the_close_of_a_tail_brings_no_line(self) -> None:
        ledger = Ledger("shop", CORPUS)
        ledger.add(75, "pod", 100 * NANOS).acknowledged_at = 101 * NANOS
        ledger.add(25, "pod", 101 * NANOS).acknowledged_at = 103 * NANOS
        check = TailCheck(ledger, WithPartner())
        self.assertEqual(check.judge(75, 102 * NANOS).faults, [])
        self.assertEqual(check.judge(75, 104 * NANOS).faults, ["1 lost lines, from 72 to 72"])

    def test_line_may_be_undecided_only_near_a_failed_push(self) -> None:
        for copies, reported, faults in [(2, 1, 0), (2, 0, 1), (1, 1, 1)]:
            ledger = Ledger("shop", CORPUS)
            push = ledger.add(100, "pod", 100 * NANOS)
            push.copies = copies
            push.acknowledged_at = 101 * NANOS
            check = TailCheck(ledger, WithoutPartner())
            check.undecided = reported
            self.assertEqual(len(check.judge(100).faults), faults)

    def test_failed_push_excuses_only_the_lines_of_two_minutes_on_each_side(self) -> None:
        ledger = Ledger("shop", CORPUS)
        for second in (79, 81, 200, 319, 321, 500, 600):
            push = ledger.add(100, "pod", second * NANOS)
            push.copies = 2 if second in (200, 600) else 1
        numbers = list(range(97, 700, 100))
        self.assertEqual(WithoutPartner().keep_decidable(ledger, numbers), [97, 497])


class LogQueries(Case):
    def judge(
        self, numbers: Iterable[int], at: int = 131, limit: int = 100, forward: bool = True, complete: bool = True
    ) -> Verdict:
        entries = self.entries(numbers)
        return judge_lines(
            self.ledger, self.question(at), entries, limit=limit, is_forward=forward, is_complete=complete
        )

    def test_line_is_owed_from_its_acknowledgement(self) -> None:
        self.assertEqual(self.judge(ALL[:18], at=129), Verdict())
        self.assert_fault(self.judge(ALL[:18], at=131), "6 lost lines")

    def test_warning_excuses_losses_but_no_repeat(self) -> None:
        self.assertEqual(self.judge([], complete=False), Verdict())
        self.assert_fault(self.judge([8, 8], complete=False), "1 repeated lines")

    def test_expiry_excuses_only_earlier_lines(self) -> None:
        self.ledger.expired_before = 105 * NANOS
        self.assertEqual(self.judge(ALL[8:]), Verdict())
        self.assert_fault(self.judge(ALL[9:]), "1 lost lines")

    def test_document_may_be_stored_once_for_each_attempt(self) -> None:
        self.ledger = DocumentLedger("shop", CORPUS)
        self.ledger.add(8, "pod", 101 * NANOS).copies = 2
        self.assertEqual(self.judge([0, 0]), Verdict())
        self.assert_fault(self.judge([0, 0, 0]), "1 repeated lines")

    def test_limit_keeps_the_right_end(self) -> None:
        self.assertEqual(self.judge([0, 1, 2], limit=3), Verdict())
        self.assertEqual(self.judge([23, 22, 21], limit=3, forward=False), Verdict())
        self.assert_fault(self.judge([0, 1, 3], limit=3), "1 lost lines")
        self.assert_fault(self.judge([22, 21, 20], limit=3, forward=False), "1 lost lines")
        self.assert_fault(self.judge([0, 1, 2, 3], limit=3), "4 lines at a limit of 3")


class Counts(Case):
    def judge(self, second: int, count: float, stream: str = "pod-0", flushed: bool = False) -> Verdict:
        counts = {Point(pod, end * NANOS): 2.0 for pod in STREAMS for end in (105, 110, 115)}
        counts[Point(stream, second * NANOS)] = count
        question = self.question(131)
        return judge_counts(self.ledger, question, counts, step=5 * NANOS, is_complete=True, is_flushed=flushed)

    def test_count_is_exact(self) -> None:
        self.assertEqual(self.judge(105, 2), Verdict())
        self.assert_fault(self.judge(105, 1), "1 counts that are too low")
        self.assert_fault(self.judge(105, 3), "1 counts that are too high")
        self.assert_fault(self.judge(105, 1, stream="other"), "1 counts that are too high")

    def test_push_may_span_two_windows(self) -> None:
        push = self.ledger.add(999, "wide", 120 * NANOS - 333_000)
        push.acknowledged_at = 121 * NANOS
        for selection in map(Selection, ["", "7", "77"]):
            entries = self.entries(selection.among(self.ledger.numbers))
            counts = Counter(Point(entry.stream, window_end(entry.timestamp, NANOS)) for entry in entries)
            question = Question(selection, 0, 200 * NANOS, 200 * NANOS)
            verdict = judge_counts(self.ledger, question, counts, step=NANOS, is_complete=True, is_flushed=True)
            self.assertEqual(verdict, Verdict())

    def test_retry_counts_twice_only_until_it_is_flushed(self) -> None:
        self.assertEqual(self.judge(110, 4), Verdict(excused_repeats=2))
        self.assert_fault(self.judge(110, 5), "1 counts that are too high")
        self.assert_fault(self.judge(110, 3, flushed=True), "1 counts that are too high")


class Rules(Case):
    def samples(self, counts: dict[int, float]) -> Verdict:
        return judge_samples(self.ledger, {Point("", second * NANOS): count for second, count in counts.items()})

    def alerts(self, *events: int | None, stream: str = "pod-0") -> Verdict:
        """Judges these firings and resolutions of one stream, beside the right ones of the others."""
        others = [Notification(pod, end) for pod in STREAMS if pod != stream for end in (None, 140 * NANOS)]
        own = [Notification(stream, second and second * NANOS) for second in events]
        return judge_alerts(self.ledger, others + own)

    def test_sample_may_lack_only_late_lines(self) -> None:
        self.assertEqual(self.samples({105: 8, 110: 8}), Verdict())
        self.assert_fault(self.samples({105: 8}), "1 counts that are too low")
        self.assert_fault(self.samples({105: 9, 110: 8}), "1 counts that are too high")

    def test_wrong_manifest_excuses_only_samples_before_its_audit(self) -> None:
        self.ledger.unaudited.append(range(106 * NANOS))
        self.assertEqual(self.samples({110: 8}), Verdict())
        self.assert_fault(self.samples({105: 8}), "1 counts that are too low")

    def test_wrong_manifest_may_resolve_an_alert_of_earlier_lines(self) -> None:
        self.ledger.unaudited.append(range(128 * NANOS, 132 * NANOS))
        self.assertEqual(self.alerts(None, 130), Verdict())
        self.assert_fault(self.alerts(None, 125), "1 alerts that were resolved while they had lines")

    def test_alert_lasts_as_long_as_its_lines(self) -> None:
        self.assertEqual(self.alerts(None, None, 135), Verdict())
        self.assert_fault(self.alerts(), "1 streams with lines and no alert")
        self.assert_fault(self.alerts(None), "1 alerts that were not resolved")
        self.assert_fault(self.alerts(None, 130), "1 alerts that were resolved while they had lines")
        self.assert_fault(self.alerts(None, 135, stream="other"), "1 alerts of streams that were not pushed")


class Resources(unittest.TestCase):
    """A run of 120 minutes, with a sample in each."""

    def samples(self, resource: str, added: Callable[[int], float]) -> list[Sample]:
        usual: dict[str, float] = {MEMORY: 60, POOL: 20, THREADS: 4, FILES: 40}
        return [Sample(minute / 120, usual | {resource: usual[resource] + added(minute)}) for minute in range(121)]

    def grown(self, resource: str, added: Callable[[int], float]) -> list[str]:
        growths = judge_growth(self.samples(resource, added), run_hours=2)
        self.assertEqual(len(growths), 4)
        return [growth.resource for growth in growths if not growth.is_within_limit]

    def test_slow_leak_is_found_among_peaks(self) -> None:
        self.assertEqual(self.grown(MEMORY, lambda minute: minute + 200 * (minute % 5 == 0)), [MEMORY])
        self.assertEqual(self.grown(POOL, lambda minute: minute // 2), [POOL])
        self.assertEqual(self.grown(THREADS, lambda minute: minute // 10), [THREADS])
        self.assertEqual(self.grown(FILES, lambda minute: minute // 4), [FILES])

    def test_memory_is_judged_by_its_rate_at_any_size_and_duration(self) -> None:
        for start in (60, 2000):
            for hours in (0.5, 2, 8):
                others = {POOL: 20.0, THREADS: 4.0, FILES: 40.0}
                shares = [step / 120 for step in range(121)]
                samples = [Sample(share, others | {MEMORY: start + 32 * hours * share}) for share in shares]

                memory = judge_growth(samples, hours)[0]
                self.assertAlmostEqual(memory.per_hour, 32)
                self.assertFalse(memory.is_within_limit)

    def test_warming_up_and_late_peaks_are_no_leak(self) -> None:
        self.assertEqual(self.grown(MEMORY, lambda minute: 5 * min(minute, 60)), [])
        self.assertEqual(self.grown(THREADS, lambda minute: 50 * (100 < minute < 110)), [])

    def test_short_life_gets_no_verdict(self) -> None:
        samples = self.samples(MEMORY, lambda _: 0)
        self.assertEqual(judge_growth(samples[65:], run_hours=2), [])
        self.assertEqual(judge_growth(samples[:115], run_hours=2), [])
