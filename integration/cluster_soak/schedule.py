"""Chooses the next kind of fault, and knows which kinds were never injected. It does no I/O."""

import random
from collections.abc import Iterable

# These kinds stop every member, so they cannot run once some members are spared.
ENDING_ALL = {"empty-store", "old-store", "lost-manifest", "old-manifest"}


class Schedule:
    """Runs all kinds in a shuffled order, and then shuffles them again."""

    def __init__(self, kinds: Iterable[str], choices: random.Random) -> None:
        self.injections = dict.fromkeys(kinds, 0)
        self.is_sparing = False
        self._choices = choices
        self._waiting: list[str] = []

    def choose(self, *, wants_to_spare: bool) -> str | None:
        """Sparing begins only after each kind that it rules out was injected."""
        if wants_to_spare:
            self._waiting = [kind for kind in self._waiting if kind not in ENDING_ALL]
            for kind in self.never_injected():
                if kind in ENDING_ALL:
                    return kind
            self.is_sparing = True

        if not self._waiting:
            possible = [kind for kind in self.injections if not (self.is_sparing and kind in ENDING_ALL)]
            self._waiting = self._choices.sample(possible, len(possible))
        return self._waiting.pop(0) if self._waiting else None

    def never_injected(self) -> list[str]:
        return [kind for kind, count in self.injections.items() if count == 0]
