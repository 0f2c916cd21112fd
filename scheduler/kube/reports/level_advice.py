"""Finds rules between the pods of a gang that no plan can follow, since their label is no level of the fleet."""

from collections.abc import Iterator

from scheduler.kube.cluster import fleet
from scheduler.kube.gangs import observed_gangs


def needed(live: fleet.Fleet, workload: observed_gangs.ObservedGang) -> Iterator[str]:
    """Yield a sentence for each such label of a topology spread, or of an anti-affinity of pods to their like."""
    members = workload.members if len(workload.members) > 1 and workload.identity.kind != "Pod" else ()
    for label in sorted({rule.level for member in members for rule in member.pod.shared_rules if not rule.soft}):
        if not live.is_level(label):
            yield (
                f"topologyKey {label} is no level, so the pods of this gang are not kept apart or spread over it, and "
                f"some may not be bound: add {label} to --level-labels of the scheduler"
            )
