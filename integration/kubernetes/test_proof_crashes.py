"""Shows which ends of containers the proof excuses. A real node meets a locked log only by chance."""

import unittest

from proof_crashes import Crashes

REFUSAL = (1, "error: the write-ahead log /wal: another process has it open\n")
ORDERLY_END = (0, "")


def count_crashes(name: str, *ends: tuple[int, str], uid: str = "successor") -> int:
    """Judges the runs of a new pod, after `ingester-1` was deleted by force."""
    crashes = Crashes()
    crashes.expect_kill({"metadata": {"name": "ingester-1", "uid": "old"}})
    crashes.note({"metadata": {"name": "ingester-1", "uid": "successor"}}, {"state": {}, "lastState": {}})
    for run, (code, message) in enumerate(ends):
        end = {"exitCode": code, "message": message, "reason": "", "containerID": str(run), "finishedAt": str(run)}
        crashes.note({"metadata": {"name": name, "uid": uid}}, {"state": {"terminated": end}, "restartCount": run})
    return len(crashes.found)


class Excuses(unittest.TestCase):
    def test_successor_may_find_its_log_locked(self) -> None:
        self.assertEqual(count_crashes("ingester-1", REFUSAL, REFUSAL, ORDERLY_END), 0)

    def test_other_pods_errors_and_restarts_are_crashes(self) -> None:
        self.assertEqual(count_crashes("ingester-0", REFUSAL, uid="other"), 1)
        self.assertEqual(count_crashes("ingester-1", REFUSAL, uid="later"), 1)
        self.assertEqual(count_crashes("ingester-1", REFUSAL, (1, "error: the disk is full")), 1)
        self.assertEqual(count_crashes("ingester-1", REFUSAL, ORDERLY_END, ORDERLY_END), 1)
