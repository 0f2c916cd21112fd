"""What the leader has last read from Prometheus, beyond the verdicts that the decision machine gets."""

from collections.abc import Mapping, Set
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class GpuMetrics:
    """The result of one poll.

    Attributes
    ----------
    problem : str
        Why there are no readings, without the server's address or credentials.
    idle_gpus : mapping of pod UID to int
        How many of a pod's GPUs are idle, if any is.
    never_worked : set of str
        The gangs whose GPUs have been unused since their start.
    """

    problem: str = ""
    idle_gpus: Mapping[str, int] = field(default_factory=dict)
    never_worked: Set[str] = frozenset()
