"""Tells the decision machine what a replica's unit of serving consists of, so that the unit starts whole.

The machine joins the stages whose replicas are queued. Only the cluster shows which others are still to come.
"""

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

from scheduler.controller.lifecycle import patience
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.core.model import gangs, node_constraints, serving_units
from scheduler.core.model.causes import Cause
from scheduler.inputs.node_rules import assigned_domains, inter_pod_affinity, served_pools
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import holds, services
from scheduler.inputs.workloads.holds import Verdict
from scheduler.inputs.workloads.observed_gangs import ObservedGang

STAGE_TIMEOUT_S = 300.0
"""For how long after a unit's oldest pod was created a stage without a replica that could start blocks the others."""

ROLLOUT_TIMEOUT_S = 30.0
"""For how long a new revision tries to start whole while an older one runs.

In a full cluster, a rollout may free the GPUs for one stage only once the other has started. A DisaggregatedSet removes
a further old replica after a minute, which it should do only for the stage that lacks capacity.
"""

OBJECT_TIMEOUT_S = 3.0
"""For how long a new service expects that of the other stage. A manifest's objects are created one after the other."""

COUNTERPARTS = {"prefill": "decode", "decode": "prefill"}


class Part(NamedTuple):
    """One service of a unit, its stage, and its pods that are not terminating."""

    service: services.Service
    stage: str
    members: Sequence[pods.Pod]


def describe_unit(ctx: Context, gang: TrackedGang, workload: ObservedGang, now: float) -> Verdict | None:
    """Add to a replica the stages that it must start with, their sizes, and the level to which they are confined."""
    asked = workload.gang
    if asked is None or asked.replica is None or (unit := serving_units.unit_of(asked)) is None:
        return None
    replica, own = asked.replica, [member.pod for member in workload.members]
    parts = [  # An evicted replica's workers keep their nodes until their leader is gone, but run no stage.
        part._replace(members=[pod for pod in part.members if not (pod.evicted or pod.uid in ctx.victims)])
        for part in parts_of_unit(ctx, workload.identity.namespace, replica)
    ]
    label = _shared_label(ctx, own[0], [part for part in parts if part.stage != replica.stage])
    is_level = assigned_domains.is_level(label, ctx.compiled.topology, ctx.compiled.spellings)
    exists = node_constraints.NodeConstraints((node_constraints.Requirement(label, "Exists"),))
    if label and not is_level and ctx.awaits_labels(exists):
        return holds.wait(workload, Cause.from_facts("NodeLabelsPending", pod=own[0].name), now + patience.LABELS_S)

    oldest = min((pod.created for part in parts for pod in part.members), default=own[0].created)
    awaits, recheck_s = _awaited_stages(ctx, asked, oldest, parts)
    replaces = any(each.name == unit.name and each != unit for each in ctx.machine.placed_gangs.units())
    whole_for_s = ctx.seconds_until(oldest, ROLLOUT_TIMEOUT_S) if replaces else math.inf
    sizes = Counter[str]()
    for part in parts:
        sizes[part.stage] += part.service.spec.intended if part.service.spec else 0
    replica = replace(
        replica,
        awaits=awaits,
        starts_alone=whole_for_s <= 0 or _needs_running_pod(ctx, own),
        unit_sizes=tuple(sorted(sizes.items())),
        level=assigned_domains.level_of(label, ctx.compiled.spellings) if label and is_level else label,
    )
    recheck_s = min(recheck_s, whole_for_s if whole_for_s > 0 else patience.RENEW_S)
    return Verdict(replace(workload, gang=replace(asked, replica=replica)), now + recheck_s)


def _awaited_stages(
    ctx: Context, asked: gangs.Gang, oldest: str, parts: Sequence[Part]
) -> tuple[tuple[str, ...], float]:
    """Return the other stages without which a replica does not start, and in how many seconds to look again.

    `oldest` is the creation time of the unit's first pod.
    """
    stage = serving_units.stage_of(asked)
    others = [part for part in parts if part.stage != stage]
    if not others:
        created = [part.service.spec.created for part in parts if part.service.spec]
        left_s = (
            max(created) + OBJECT_TIMEOUT_S - ctx.wall_clock()
            if created
            else ctx.seconds_until(oldest, OBJECT_TIMEOUT_S)
        )
        return ((COUNTERPARTS[stage],), left_s) if left_s > 0 and stage in COUNTERPARTS else ((), math.inf)

    running = {part.stage for part in parts for pod in part.members if pod.node} | {stage}
    lacking = [part for part in others if part.stage not in running and not _needs_running_pod(ctx, part.members)]
    is_early = ctx.seconds_until(oldest, STAGE_TIMEOUT_S) > 0
    expected = {part.stage for part in lacking if is_early and _wants_replicas(part)}
    ready = {part.stage for part in lacking if any(_could_start(ctx, pod, asked.tenant) for pod in part.members)}
    recheck_s = patience.BEHIND_S if expected - ready else patience.RENEW_S if ready else math.inf
    return tuple(sorted(expected | ready)), recheck_s


def parts_of_unit(ctx: Context, namespace: str, replica: gangs.Replica) -> Iterator[Part]:
    """Yield the services of a replica's unit, also those without pods. One Deployment can hold several revisions."""

    def stage_in_unit(members: Sequence[pods.Pod], service: services.Service) -> str:
        found = served_pools.place_in_unit(members, service.spec, ctx.cache)
        return (
            found.stage if (found.unit_name, found.unit_revision) == (replica.unit_name, replica.unit_revision) else ""
        )

    for service in ctx.cache.services.in_namespace(namespace):
        templates = [pod for _, pod in service.spec.templates] if service.spec else []
        if not any(map(served_pools.stage_of, (templates, *(each.members for each in service.replicas[:1])))):
            continue
        stages = [(stage, each) for each in service.replicas if (stage := stage_in_unit(each.members, service))]
        if stages:
            yield Part(service, stages[0][0], [pod for _, each in stages for pod in each.members])
        elif templates and (stage := stage_in_unit(templates, service)):
            yield Part(service, stage, ())


def _wants_replicas(part: Part) -> bool:
    return bool(part.service.spec.intended if part.service.spec else part.members)


def _could_start(ctx: Context, pod: pods.Pod, tenant: str) -> bool:
    """Return whether a pod's replica lacks only capacity or quota. That includes one which no present node can hold."""
    identity = ctx.gang_of(pod)
    gang = ctx.registry.gangs.get(identity.key) if identity else None
    asked = gang.workload.gang if gang and gang.workload.complete and not (gang.withheld or gang.invalid) else None
    if asked is None or asked.replica is None or asked.replica.starts_alone:
        return False
    return asked.tenant == tenant and serving_units.unit_of(asked) is not None


def _needs_running_pod(ctx: Context, members: Sequence[pods.Pod]) -> bool:
    """Return whether a pod has required affinity to others than `members`, of which none runs yet."""
    return any(
        pod.has_required_affinity
        and not any(inter_pod_affinity.beside(pod, other, ctx.cache) for other in members)
        and not inter_pod_affinity.has_targets(pod, ctx.cache)
        for pod in members
    )


def _shared_label(ctx: Context, own: pods.Pod, others: Sequence[Part]) -> str:
    """Return the topology key of a required affinity term that a pod and those of the other stages have to each other."""
    partners = [part.members[0] for part in others if part.members]
    for term in (term for term in own.affinity if partners and not term.apart):
        if all(term in pod.affinity and inter_pod_affinity.selected(term, pod, ctx.cache) for pod in (own, *partners)):
            return term.topology
    return ""
