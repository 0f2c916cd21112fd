"""The engine's answer: which pod gets which devices of which node, and why there."""

from collections.abc import Iterator
from dataclasses import dataclass, field

from scheduler.model import gangs
from scheduler.snapshot import snapshots

Terms = tuple[tuple[str, int], ...]
"""Score terms by name, in the order in which they count; integers, lower is better."""


def called(level: str, domain: str) -> str:
    """Return what a sentence calls a domain. The root has its level's name."""
    return "the cluster" if level == domain == "cluster" else f"{level} {domain}"


@dataclass(frozen=True, slots=True)
class Candidate:
    """A domain that was considered: its score terms, or why it was passed over."""

    domain: str
    level: str
    terms: Terms = ()
    refusal: str = ""


@dataclass(frozen=True, slots=True)
class Placement:
    """A whole gang on exact devices.

    Attributes
    ----------
    grants : tuple of Grant
        By rank. Shorter than the gang only where `min_member` allows it: the last ranks are left out.
    domain, level : str
        The tightest domain that holds all members, and its level.
    bandwidth_mb_s : int
        Predicted bus bandwidth of a collective over all GPUs of the gang, MB/s; 0 for fewer than two GPUs, and where
        the links of a node are unknown.
    terms : Terms
        Score of the choice.
    runners_up : tuple of Candidate
        The next best domains (or nodes), best first.
    choices : tuple of int
        By rank which request each pod got: 0 its own, 1 the first of its alternatives, and so on; () if all got their
        own.
    wish : str
        Why it is where it is although another place had the better score, in words; "" for the place with the best score.
    links_assumed : bool
        The bandwidth rests on the links of a machine model, which nobody has read on these nodes.
    policy : str
        Name of the scoring policy by which the machine has chosen it; "" for devices that a gang was found with.
    """

    gang: gangs.Gang
    grants: tuple[snapshots.Grant, ...]
    domain: str
    level: str
    bandwidth_mb_s: int = 0
    terms: Terms = ()
    runners_up: tuple[Candidate, ...] = ()
    choices: tuple[int, ...] = ()
    wish: str = ""
    links_assumed: bool = False
    policy: str = field(default="", compare=False)

    def members(self) -> Iterator[tuple[int, gangs.Role, snapshots.Grant]]:
        """Yield ``(rank, role, grant)`` of every placed pod in rank order."""
        for (rank, role, _), grant in zip(self.gang.ranks(), self.grants, strict=False):
            yield rank, role, grant

    @property
    def rivals(self) -> tuple[Candidate, ...]:
        """Return the `runners_up` if they could hold the gang: of several roles they were compared for one alone."""
        return self.runners_up if len(self.gang.roles) == 1 else ()

    @property
    def compared(self) -> tuple[Candidate, ...]:
        """Return the chosen domain, and then its `rivals`."""
        return Candidate(self.domain, self.level, self.terms), *self.rivals

    @property
    def where(self) -> str:
        """Return what a sentence calls the tightest domain."""
        return called(self.level, self.domain)

    @property
    def nodes(self) -> tuple[int, ...]:
        """Return the distinct nodes in rank order."""
        return tuple(dict.fromkeys(grant.node for grant in self.grants))
