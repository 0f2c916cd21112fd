"""How long gangs are expected to run: the median of the latest runs of their like.

The likes of a gang, nearest first: its tenant's gangs of the same template and size, those of any size, then what its
submitter declares, its tenant's gangs of about its size, and those of all tenants. A declaration comes after the history: it
can be wrong for ever, and where short gangs go first, that would pay.
"""

import statistics
from collections import OrderedDict, deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import lru_cache

from scheduler.model import gangs

LATEST = 15
"""Runs of each kind that count. Odd, so that the median is one of them."""

TELLING_OWN = 3
"""Runs of a template from which on they tell something of the next: one may have failed, or was deleted."""

TELLING = 5
"""Runs of other templates of a tenant from which on they tell something of a new one."""

KINDS = 2000
"""Kinds of gangs that are remembered; the one that has not run for longest goes first."""

UNITS = (("days", 86_400), ("h", 3600), ("min", 60), ("s", 1))

ANY = -1
"""In the place of a size: gangs of all sizes."""


@dataclass(frozen=True, slots=True)
class Kind:
    """Gangs that are taken for alike.

    Attributes
    ----------
    tenant, template : str
        "" for all of them.
    size : int
        GPUs; of gangs of all templates the number of binary digits that it has, and `ANY` for all sizes.
    """

    tenant: str
    size: int
    template: str = ""


@dataclass(frozen=True, slots=True)
class KnownRuns:
    """The latest runs of a kind in whole seconds, oldest first."""

    kind: Kind
    seconds: tuple[int, ...]


@dataclass(slots=True, eq=False)
class RunTimes:
    """What is known of gangs that have ended.

    Attributes
    ----------
    learned : int
        Runs learned so far; it grows with each.
    """

    learned: int = 0
    _runs: OrderedDict[Kind, deque[int]] = field(default_factory=OrderedDict)

    def copy(self) -> "RunTimes":
        """Return knowledge of its own."""
        return RunTimes(self.learned, OrderedDict((kind, runs.copy()) for kind, runs in self._runs.items()))

    def learn(self, gang: gangs.Gang, ran_s: float) -> None:
        """Take note of a gang that has ended."""
        self.learned += 1
        for kind in (*own_kinds(gang), *other_kinds(gang)):
            self._latest(kind).append(round(ran_s))

    def restore(self, known: Iterable[KnownRuns]) -> None:
        """Know what another leader knew; kinds of which anything is known by now stay as they are."""
        for runs in known:
            if runs.kind not in self._runs:
                self._latest(runs.kind).extend(runs.seconds)

    def known(self) -> tuple[KnownRuns, ...]:
        """Return everything that is known, the kind that has not run for longest first."""
        return tuple(KnownRuns(kind, tuple(seconds)) for kind, seconds in self._runs.items())

    def expected_s(self, gang: gangs.Gang, ran_s: float = 0.0) -> float | None:
        """Return for how long a gang is expected to run in all, None if no run is known that could say.

        Parameters
        ----------
        ran_s : float
            For how long it has run already. Runs that were shorter say nothing of it any more; when it has outlived all
            others, it is expected to run as long again.
        """
        for runs in self._alike(gang):
            longer = [seconds for seconds in runs if seconds > ran_s]
            return float(statistics.median_high(longer)) if longer else 2 * ran_s
        return None

    def own_s(self, gang: gangs.Gang) -> float:
        """Return the run time that a gang's template or declaration predicts, 0 if neither does."""
        if gang.expected_s or any(kind in self._runs for kind in own_kinds(gang)):
            return self.expected_s(gang) or 1.0
        return 0.0

    def drawn_s(self, gang: gangs.Gang, ran_s: float, share: float) -> float | None:
        """Return a run time that a gang may well have in all: a share, above 0 and below 1, of its likes end before.

        Parameters
        ----------
        ran_s : float
            For how long it has run already.
        """
        for runs in self._alike(gang):
            return quantile(sorted(seconds for seconds in runs if seconds > ran_s) or [2 * ran_s], ran_s, share)
        return None

    def tells_of(self, gang: gangs.Gang) -> bool:
        """Return whether more than a guess can be said of a gang: by its template, its declaration, or its tenant's habits.

        Even one run of its template comes before the two others, so a few tell only where they bear out a declaration.
        """
        own = [self._runs[kind] for kind in own_kinds(gang) if kind in self._runs]
        if own:
            return len(own[-1]) >= TELLING_OWN or all(
                gang.expected_s / 2 < ran <= 2 * gang.expected_s for ran in own[0]
            )
        if gang.expected_s:
            return True
        return any(
            kind.tenant == gang.tenant and len(self._runs.get(kind, ())) >= TELLING for kind in other_kinds(gang)
        )

    def nearest(self, gang: gangs.Gang) -> list[float] | None:
        """Return the runs of a gang's nearest likes, shortest first; None if nothing is known of any."""
        return next(map(sorted, self._alike(gang)), None)

    def _alike(self, gang: gangs.Gang) -> Iterator[Iterable[float]]:
        """Yield the runs of a gang's likes, nearest first."""
        yield from (self._runs[kind] for kind in own_kinds(gang) if kind in self._runs)
        if gang.expected_s:
            yield (gang.expected_s,)
        yield from (self._runs[kind] for kind in other_kinds(gang) if kind in self._runs)

    def _latest(self, kind: Kind) -> deque[int]:
        """Return the runs of a kind, which counts as run just now."""
        if kind not in self._runs:
            self._runs[kind] = deque(maxlen=LATEST)
            if len(self._runs) > KINDS:
                self._runs.popitem(last=False)
        self._runs.move_to_end(kind)
        return self._runs[kind]


def quantile(runs: Sequence[float], ran_s: float, share: float) -> float:
    """Return the run time that a share of gangs does not reach, by a few sorted runs that were all longer than `ran_s`.

    Few runs say little of the shortest and the longest. So beyond them the times grow as in a power law, which run times of
    jobs are close to.

    >>> quantile([100, 200, 400], 0, 0.5), quantile([100, 200, 400], 0, 0.95)
    (200.0, 2000.0)
    """
    place = share * (len(runs) + 1)
    before = int(place)
    if before < 1:
        return ran_s + (runs[0] - ran_s) * place
    if before >= len(runs):
        return round(runs[-1] / (len(runs) + 1 - place), 6)
    return float(runs[before - 1] * (runs[before] / runs[before - 1]) ** (place - before))


def own_kinds(gang: gangs.Gang) -> tuple[Kind, ...]:
    """Return the kinds of a gang's own template, nearest first."""
    return _own_kinds(gang.tenant, gang.gpus, gang.template) if gang.template else ()


@lru_cache(maxsize=KINDS)
def _own_kinds(tenant: str, gpus: int, template: str) -> tuple[Kind, ...]:
    return Kind(tenant, gpus, template), Kind(tenant, ANY, template)


def other_kinds(gang: gangs.Gang) -> tuple[Kind, ...]:
    """Return the kinds that a gang has in common with gangs of other templates, nearest first."""
    return () if gang.serves else _other_kinds(gang.tenant, gang.gpus.bit_length())


@lru_cache(maxsize=KINDS)
def _other_kinds(tenant: str, digits: int) -> tuple[Kind, ...]:
    return Kind(tenant, digits), Kind("", digits), Kind("", ANY)


def span(seconds: float) -> str:
    """Write a time in one unit, so that it has two figures where it can.

    >>> span(100), span(5400)
    ('100 s', '90 min')
    """
    unit, size = next((unit, size) for unit, size in UNITS if seconds >= 2 * size or size == 1)
    return f"{seconds / size:.0f} {unit}"
