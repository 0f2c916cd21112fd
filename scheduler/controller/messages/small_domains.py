"""Warn of a required level that waiting for other gangs cannot satisfy. kube-scheduler would have ignored it."""

import itertools
from collections.abc import Iterator, Sequence

import numpy as np
from numpy.typing import NDArray

from scheduler.controller.lifecycle.views.capacity import node_demand
from scheduler.controller.messages import waits, wording
from scheduler.core.model import gangs, names, reasons, requests
from scheduler.core.model.causes import Cause

RELAX = f"recreate the workload with {names.PREFERRED_LEVEL} instead of a required level"
REMEDY = f"restore or add nodes, or {RELAX}"
ON_ONE_NODE = f"provide a node with more usable GPUs, or {RELAX}"

wording.define(
    OwnDomainTooSmall="its {level} has too few usable GPUs for all its pods: " + REMEDY,
    DomainsTooSmall=lambda level: (
        f"every {level} has too few usable GPUs for all its pods: {ON_ONE_NODE if level == 'node' else REMEDY}"
    ),
)


@waits.when(frozenset(reasons.Reason) - node_demand.OTHERS)
def too_small(wait: waits.Wait, gang: gangs.Gang) -> Iterator[Cause]:
    """Yield a cause if the schedulable nodes have the GPUs for a workload, but no domain that it may use has."""
    if wait.for_kueue:
        return
    if gang.constraint.required:
        yield from _of_workload(wait, gang)
    else:
        confined = (
            role
            for role in gangs.truncate_to_first_pods(gang, gang.min_pods_to_start).roles
            if role.constraint.required
        )
        causes = (cause for role in confined for cause in _of_roles(wait, [role], role.constraint.required))
        yield from itertools.islice(causes, 1)


def _of_workload(wait: waits.Wait, gang: gangs.Gang) -> Iterator[Cause]:
    machine = wait.machine
    shares_domain = gang.later_stage_roles or any(each.node for each in wait.workload.within)
    others = machine.placed_gangs if shares_domain else ()
    stages = [each for each in others if each.gang.is_follower_of(gang.name) or gang.is_follower_of(each.gang.name)]
    beside = [role for each in stages for role in each.gang.roles] or gang.later_stage_roles
    roles = [*gangs.truncate_to_first_pods(gang, gang.min_pods_to_start).roles, *beside]
    placed = stages or ([machine.placed_gangs[gang.name]] if gang.name in machine.placed_gangs else [])
    return _of_roles(wait, roles, gang.constraint.required, placed[0].placement.grants[0].node if placed else None)


def _of_roles(wait: waits.Wait, roles: Sequence[gangs.Role], required: str, node: int | None = None) -> Iterator[Cause]:
    """Check roles that need one domain of the level `required`: that of the node with the index `node`, or any."""
    tree = wait.machine.snapshot.topology.tree
    if not (level := tree.level_index(required)):
        return
    roles = [
        role for role in roles if role.request.kind is requests.RequestKind.WHOLE and not role.request.alternatives
    ]
    needed, usable = (
        sum(role.count * role.request.gpus for role in roles),
        tree.sum_by_domain(_usable_gpus(wait, roles)),
    )
    if usable[0] < needed:
        return
    if node is not None:
        if usable[tree.ancestor[level][node]] < needed:
            yield Cause.from_facts("OwnDomainTooSmall", level=required)
    elif not wait.cache.admission.autoscaler and usable[tree.domains_at_level(level)].max(initial=0) < needed:
        yield Cause.from_facts("DomainsTooSmall", level=required)


def _usable_gpus(wait: waits.Wait, roles: Sequence[gangs.Role]) -> NDArray[np.int64]:
    """Return by node an upper bound on the GPUs that these roles could use if it were empty."""
    up = wait.machine.snapshot.up
    usable = np.zeros(len(up), np.int64)
    for gpus in {role.request.gpus for role in roles}:
        alike = {role.request for role in roles if role.request.gpus == gpus}
        usable += gpus * np.max([node_demand.capacity(wait.machine, request)[1] for request in alike], axis=0)
    # A rejected gang is not evaluated again when a node is cordoned.
    return usable if wait.refusal.permanent else np.where(up, usable, 0)
