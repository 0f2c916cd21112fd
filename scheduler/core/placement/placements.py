"""The engine's result: each pod's node and devices, and the scores behind the choice."""

from collections.abc import Iterator
from dataclasses import dataclass, field

from scheduler.core.model import gangs
from scheduler.core.snapshot import snapshots

type Terms = tuple[tuple[str, int], ...]
"""Score terms by name, in the order in which they count; integers, lower is better."""


def domain_display_name(level: str, domain: str) -> str:
    """Return a domain's name for messages, such as "rack r1", or "the cluster" for the root."""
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
    """The nodes and devices chosen for a gang.

    Attributes
    ----------
    grants : tuple of Grant
        One per pod, by rank. The highest ranks may be missing if `min_member` allows it.
    domain, level : str
        The smallest domain that contains all pods, and its level.
    bandwidth_mb_s : int
        The predicted bus bandwidth of a collective over all the gang's GPUs. It is 0 for fewer than two GPUs, or if a
        node's links are unknown.
    terms : Terms
        The score of the choice.
    runners_up : tuple of Candidate
        The next best domains or nodes, best first.
    choices : tuple of int
        The request that each pod got, by rank: 0 for the primary one, 1 for the first alternative, and so on. Empty if
        all are 0.
    wish : str
        Describes the preference that overrode a better-scoring placement. Empty if the best score won.
    links_assumed : bool
        Whether the bandwidth is based on a machine model's links instead of links discovered on the nodes.
    policy : str
        The name of the scoring policy used. Empty for a gang that was adopted with its devices.
    crossing : int
        How much longer the gang runs because it spans several domains, in thousandths; see `slowdowns`.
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
    crossing: int = field(default=0, compare=False)

    def has_links_as_good_as(self, other: Placement) -> bool:
        """Return whether it has at least the bandwidth of `other`, and is slowed no more by spanning domains."""
        return self.bandwidth_mb_s >= other.bandwidth_mb_s and self.crossing <= other.crossing

    def members(self) -> Iterator[tuple[int, gangs.Role, snapshots.Grant]]:
        """Yield ``(rank, role, grant)`` of every placed pod in rank order."""
        for (rank, role, _), grant in zip(self.gang.pods_in_rank_order(), self.grants, strict=False):
            yield rank, role, grant

    @property
    def comparable_runners_up(self) -> tuple[Candidate, ...]:
        """The next best domains or nodes for a single-role gang. Empty for several roles, as only one role was compared."""
        return self.runners_up if len(self.gang.roles) == 1 else ()

    @property
    def winner_and_runners_up(self) -> tuple[Candidate, ...]:
        """Return the chosen domain followed by the runners-up that could also hold the gang."""
        return Candidate(self.domain, self.level, self.terms), *self.comparable_runners_up

    @property
    def domain_description(self) -> str:
        """Return the name for messages of the smallest domain that contains all pods, such as "rack r1"."""
        return domain_display_name(self.level, self.domain)

    @property
    def nodes(self) -> tuple[int, ...]:
        """Return the distinct nodes in rank order."""
        return tuple({grant.node: None for grant in self.grants})
