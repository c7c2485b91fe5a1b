"""Tells crashes from the ends of containers that a deletion by force explains.

Such a pod may be killed. Its successor may start before it has ended, and must then refuse the log.
"""

from support import Object

LOCKED_LOG = "another process has it open"


class Crashes:
    def __init__(self) -> None:
        self.found: set[str] = set()
        self._forced_uids: set[str] = set()
        self._forced_names: set[str] = set()
        """The names whose successor has not been seen yet."""
        self._refusals: dict[str, set[str]] = {}
        """The IDs of the containers that found their log locked, by the UID of each successor."""

    def expect_kill(self, pod: Object) -> None:
        self._forced_uids.add(pod["metadata"]["uid"])
        self._forced_names.add(pod["metadata"]["name"])

    def note(self, pod: Object, container: Object) -> None:
        name = pod["metadata"]["name"]
        uid = pod["metadata"]["uid"]
        if uid in self._forced_uids:
            return
        if name in self._forced_names:
            self._forced_names.remove(name)
            self._refusals[uid] = set()

        end = container["state"].get("terminated") or container["lastState"].get("terminated")
        # Kubernetes gives this reason to a container that it has removed or never started.
        if not end or end["reason"] == "ContainerStatusUnknown":
            return

        if uid in self._refusals and end["exitCode"] == 1 and LOCKED_LOG in end.get("message", ""):
            self._refusals[uid].add(end["containerID"])
        elif end["exitCode"] != 0 or container["restartCount"] > len(self._refusals.get(uid, ())):
            self.found.add(f"{name} has ended with {end['exitCode']} at {end['finishedAt']}")
