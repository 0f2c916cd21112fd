"""Finds wishes between the pods of a gang that no plan follows, since their label is no level of the fleet."""

from collections.abc import Iterator

from scheduler.kube.cluster import fleet
from scheduler.kube.gangs import observed_gangs


def needed(live: fleet.Fleet, workload: observed_gangs.ObservedGang) -> Iterator[str]:
    """Yield a sentence for each such label that nodes have, of a spread or of an anti-affinity of pods to their like."""
    members = workload.members if len(workload.members) > 1 and workload.identity.kind != "Pod" else ()
    for label in sorted({rule.level for member in members for rule in member.pod.shared_rules if rule.soft}):
        nodes = (live.node(machine.topology.name) for machine in live.machines())
        if not live.is_level(label) and any(node is not None and label in dict(node.labels) for node in nodes):
            yield (
                f"topologyKey {label} is no level, so the wish to keep the pods of this gang apart or spread over it has "
                f"no effect: make the rule a required one, or add {label} to --level-labels of the scheduler"
            )
