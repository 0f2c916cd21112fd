"""What the watch of the pods shows: which gangs are bound, since when, and how well they are placed."""

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field

from benchmarks.cluster import jobs
from scheduler.common.apiserver.json_objects import JsonDict

STAGES = ("created", "claim created", "ungated", "bound", "running")


@dataclass(frozen=True, slots=True)
class Quality:
    """How gangs were placed; less is better.

    Attributes
    ----------
    racks_crossed : float
        The racks of each gang beyond its first, summed.
    half_placed : float
        Gangs of which some pods are bound and others not.
    """

    racks_crossed: float
    nodes_used: float
    half_placed: float


@dataclass(slots=True)
class Progress:
    """The pods of some gangs of one size.

    Attributes
    ----------
    placed : dict of Job to dict of pod to node
    reached : dict of stage to dict of pod to time
        When each pod was first seen in each of `STAGES`.
    deleted : int
        Pods that are gone, and count nowhere else.
    """

    size: int
    placed: dict[str, dict[str, str]] = field(default_factory=lambda: defaultdict(dict))
    reached: dict[str, dict[str, float]] = field(default_factory=lambda: {stage: {} for stage in STAGES})
    deleted: int = 0

    def see(self, pod: JsonDict, now: float) -> None:
        """Note a pod as the watch shows it."""
        name, spec, status = pod["metadata"]["name"], pod["spec"], pod.get("status", {})
        node = spec.get("nodeName")
        facts = True, status.get("resourceClaimStatuses"), not spec.get("schedulingGates"), node
        for stage, fact in zip(STAGES, (*facts, status.get("phase") == "Running"), strict=True):
            if fact:
                self.reached[stage].setdefault(name, now)
        if node:
            self.placed[pod["metadata"]["labels"][jobs.NAME_LABEL]][name] = node

    def forget(self, pod: JsonDict) -> None:
        """Note that a pod was deleted: its gang is whole only with the replacement."""
        name, job = pod["metadata"]["name"], pod["metadata"]["labels"][jobs.NAME_LABEL]
        self.deleted += 1
        for pods in (*self.reached.values(), self.placed[job]):
            pods.pop(name, None)
        if not self.placed[job]:
            del self.placed[job]

    def whole(self) -> int:
        """Return the number of gangs whose pods are all bound."""
        return sum(len(pods) >= self.size for pods in self.placed.values())

    def quality(self, racks: Mapping[str, str]) -> Quality:
        """Judge the placements so far; `racks` has the rack of each node."""
        return Quality(
            sum(len({racks[node] for node in pods.values()}) - 1 for pods in self.placed.values()),
            len({node for pods in self.placed.values() for node in pods.values()}),
            len(self.placed) - self.whole(),
        )

    def timeline(self, began: float) -> dict[str, list[float]]:
        """Return the seconds after which the first and the last pod had reached each stage."""
        return {
            stage: [round(pick(times.values()) - began, 2) for pick in (min, max)]
            for stage, times in self.reached.items()
            if times
        }
