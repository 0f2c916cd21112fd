"""Gives the stages of a workload that run at the same time one plan and one domain.

The leading stage is placed together with the predicted pods of the others, for which nodes are then reserved. Without
that, two workloads could each wait for the devices of the other's first stage.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from scheduler.core.model import names
from scheduler.inputs.workloads import gang_specs, observed_gangs


def joined(stages: Sequence[gang_specs.GangSpec]) -> list[gang_specs.GangSpec]:
    """Tie unfinished stages with devices together. They must be in the order in which their pods are created."""
    if len(stages) < 2:
        return list(stages)
    first, *later = (replace(stage, leader=stages[0].identity) for stage in stages)
    own, theirs = _node([first]), _node(later)
    if own or not theirs:  # otherwise the leading stage is being recreated beside pods that have their devices
        first = replace(first, later=tuple(later))
    if len(list(_nodes([first]))) < sum(len(part.slots) for part in first.parts if part.claims):
        first = _beside(first, theirs)
    return [first, *(_beside(stage, own) for stage in later)]


def blocked(stages: Sequence[gang_specs.GangSpec]) -> list[observed_gangs.Identity]:
    """Return the stages that wait for their leading stage to be placed.

    An owner may enforce its startup order only once. After an eviction, the pods of all stages then exist together.
    """
    return [each.identity for stage in stages if not _node([stage]) for each in stage.later if each.leader]


def _beside(stage: gang_specs.GangSpec, node: str) -> gang_specs.GangSpec:
    """Confine a stage to the domain of a node, if there is one and the whole workload requires a level."""
    level = stage.required or gang_specs.annotations(stage.item).get(names.REQUIRED_LEVEL, "")
    if not (level and node):
        return stage
    within = (observed_gangs.AssignedDomain(part.role, level, node=node) for part in stage.parts)
    return replace(stage, within=tuple(within))


def _node(stages: Iterable[gang_specs.GangSpec]) -> str:
    return next(_nodes(stages), "")


def _nodes(stages: Iterable[gang_specs.GangSpec]) -> Iterator[str]:
    """Yield the node of each pod that has devices and is not terminating."""
    for pod in (indexed.pod for stage in stages for part in stage.parts for indexed in part.indexed_pods):
        if pod.place and (pod.ungated or pod.has_devices) and not (pod.is_finished_or_abandoned or pod.deleting):
            yield pod.place
