"""Find preferences and inter-pod rules that have no effect because their label is on no node or is not a topology level."""

from collections.abc import Iterator

from scheduler.core.model import levels
from scheduler.inputs.cluster import fleet
from scheduler.inputs.workloads import observed_gangs


def needed(live: fleet.Fleet, workload: observed_gangs.ObservedGang) -> Iterator[str]:
    """Yield a warning for each anti-affinity topologyKey that no node has, and each soft rule's key that is not a level."""
    gang = workload.gang
    constraints = (gang.constraint, *(role.constraint for role in gang.roles)) if gang else ()
    for level in sorted({each.preferred for each in constraints if each.preferred}):
        if not live.is_level(level):
            yield (
                f"the preferred level {level} is not a topology level now, so the pods are placed as close together "
                "as the other levels allow: check its spelling, or list its label with all other levels in "
                "--level-labels of the scheduler"
            )
    apart = {term.topology for member in workload.members for term in member.pod.affinity if term.apart}
    for label in sorted(apart - {levels.HOSTNAME}):
        if any(True for _ in live.machines()) and not live.has_label(label):
            yield (
                f"no node has the label {label} now, so the podAntiAffinity with this topologyKey keeps no pods "
                f"apart: label the nodes, or use {levels.HOSTNAME} to keep pods on different nodes"
            )
    members = workload.members if len(workload.members) > 1 and workload.identity.kind != "Pod" else ()
    for label in sorted({rule.level for member in members for rule in member.pod.shared_rules if rule.soft}):
        if not live.is_level(label) and live.has_label(label):
            yield (
                f"topologyKey {label} is not a topology level, so the preference to keep the pods of this gang apart "
                f"or spread over it has no effect: make the rule a required one, or list {label} with all other levels "
                "in --level-labels of the scheduler"
            )
