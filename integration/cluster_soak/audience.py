"""The tails of a run: some that last until its end, and many that are replaced after a while.

A tail that began before an accepted loss may be told of it for ever. Younger ones have no such excuse.
"""

import asyncio
import itertools
import random
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial

from .ledger import Ledger
from .library_tails import LibraryTail
from .members import Cluster
from .retention import Retention
from .selections import Respelled, Selection, WithoutPartner, WithPartner
from .socket_tails import LogcliTail, PinnedLogcliTail, TokenTail
from .tails import Habits, Tail, keep_open

STEADY = Habits()
ABSENT = Habits(absence=90)
SETTLED = Habits(stay=(30, 180), absence=5)
LIKE_LOGCLI = Habits(stay=(10, 60), absence=10)

SHORT_LIFE_SECONDS = (15, 15)
LONG_LIFE_SECONDS = (600, 1200)
ENDINGS = range(10, 1000)
EXPIRING_TAILS = 5


@dataclass(frozen=True)
class Seat:
    kind: type[Tail]
    ledger: Ledger
    selection: Selection
    habits: Habits
    life: tuple[float, float] = LONG_LIFE_SECONDS


class Audience:
    def __init__(self, cluster: Cluster, ledgers: list[Ledger], documents: Ledger, choices: random.Random) -> None:
        self._cluster = cluster
        self._ledgers = ledgers
        self._with_documents = [*ledgers, documents]
        self._choices = choices

    async def open_lasting(self, retention: Retention) -> list[Tail]:
        seats = []
        for ledger in self._with_documents:
            seats.append(Seat(LibraryTail, ledger, Selection(), STEADY))
            seats.append(Seat(LibraryTail, ledger, Selection("7"), ABSENT))
        for number in range(EXPIRING_TAILS):
            habits = Habits(absence=number * retention.step_seconds)
            seats.append(Seat(TokenTail, retention.ledger, Selection(str(number + 1)), habits))

        tails = [self._open(seat, self._fork()) for seat in seats]
        for tail in tails:
            await tail.wait_until_open()
        return tails

    async def keep_others_open(self, different: int, stop: asyncio.Event) -> None:
        async with asyncio.TaskGroup() as tasks:
            for seat in self._list_seats(different):
                choices = self._fork()
                lifetime = partial(choices.uniform, *seat.life)
                tasks.create_task(keep_open(partial(self._open, seat, choices), lifetime, stop))

    def _list_seats(self, different: int) -> Iterator[Seat]:
        for sevens, ledger in zip(range(3), self._ledgers, strict=False):
            yield Seat(LibraryTail, ledger, Selection("7" * sevens), STEADY, SHORT_LIFE_SECONDS)
        # A server cannot tell two logcli with the same query and credentials apart.
        for ledger, digits in itertools.product(self._with_documents, [1, 2]):
            yield Seat(LogcliTail, ledger, Selection("3" * digits), LIKE_LOGCLI)
            yield Seat(PinnedLogcliTail, ledger, Selection("6" * digits), LIKE_LOGCLI)
        for ledger, habits in itertools.product(self._ledgers, [SETTLED, ABSENT]):
            yield Seat(TokenTail, ledger, WithPartner(), habits)
            yield Seat(TokenTail, ledger, WithoutPartner(), habits)

        endings = self._choices.sample(ENDINGS, different)
        for number, ledger in zip(endings, itertools.cycle(self._with_documents)):
            yield Seat(TokenTail, ledger, Respelled(str(number)), SETTLED)

    def _open(self, seat: Seat, choices: random.Random) -> Tail:
        return seat.kind(self._cluster, seat.ledger, seat.selection, choices, seat.habits)

    def _fork(self) -> random.Random:
        return random.Random(self._choices.random())
