"""Replaces the pods without devices that went ahead of a gang, and tie it to nodes on which it no longer fits."""

import contextlib
import json
from collections.abc import Sequence
from dataclasses import replace

from scheduler.controller.lifecycle import actions, patience
from scheduler.controller.lifecycle.actions import Step, WakeAt
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views.eviction import retry_limits
from scheduler.core.gang import effects
from scheduler.core.gang.constraints import separate_roles
from scheduler.core.gang.diagnosis import diagnoses
from scheduler.core.gang.queries import placing
from scheduler.core.model import gangs, names, reasons, requests
from scheduler.core.model.causes import Source
from scheduler.core.placement import placements
from scheduler.core.snapshot import snapshots
from scheduler.inputs.node_rules import companion_ties, inter_pod_affinity
from scheduler.inputs.objects import node_selection, pods
from scheduler.inputs.workloads import operators

TIMER = "stranded"

FRESH_S = 1800.0
"""A head that is useful without its workers, as Ray's is, may have state worth keeping once it has run for so long."""


def detect(ctx: Context, gang: TrackedGang, now: float) -> Step[None]:
    ahead = _ahead(ctx, gang)
    due = gang.since(TIMER, bool(ahead) and _gains(ctx, gang, ahead), now) + ctx.patience.bind_s
    if now >= due:
        gang.since(TIMER, False, now)
        yield actions.request_eviction(gang, effects.Eviction.STRANDED, only=ahead)
    elif ahead:
        yield WakeAt(gang, min(due, now + patience.RENEW_S))  # capacity may be freed elsewhere


def _ahead(ctx: Context, gang: TrackedGang) -> list[pods.Pod]:
    """Return the ungated companions that restrict a waiting gang, if all of them can be replaced without a loss."""
    workload = gang.workload
    if gang.key in ctx.machine.placed_gangs or workload.gang is None or workload.missing or workload.problem:
        return []
    ungated = [pod for pod in ctx.view.companions(workload) if not pod.gates]
    if not ungated or workload.gang.parents or any(pod.place for pod in gang.pods):
        return []
    affine = {pod.affinity: pod for pod in gang.pods}.values()
    ahead = [
        pod
        for pod in ungated
        if names.ORIGINAL_AFFINITY in pod.annotations
        or (pod.node and any(inter_pod_affinity.beside(other, pod, ctx.cache) for other in affine))
    ]
    if not ahead or any(inter_pod_affinity.has_targets(pod, ctx.cache) for pod in (*affine, *ahead)):
        return []
    is_free = all(_is_replaceable(ctx, gang, pod) for pod in ahead)
    return ahead if is_free and not retry_limits.against_fresh_start(ctx, ahead) else []


def _is_replaceable(ctx: Context, gang: TrackedGang, pod: pods.Pod) -> bool:
    """The replacement of a pod that creates the others would go ahead of them again."""
    creates = any(each.pod_creates_rest_of_gang(pod) for each in operators.registry().all)
    if creates or pod.deleting or not pod.owner.uid or any(other.owner.uid == pod.uid for other in gang.pods):
        return False
    if not (pod.started and operators.of(gang.workload.identity).keeps_companions):
        return True
    never_had_workers = all(other.created <= pod.started for other in gang.pods)
    return never_had_workers and ctx.seconds_until(pod.started, FRESH_S) > 0


def _gains(ctx: Context, gang: TrackedGang, ahead: Sequence[pods.Pod]) -> bool:
    """Return whether the gang fits only with new pods in place of those `ahead`: now, or even on an idle cluster."""
    machine, asked = ctx.machine, gang.workload.gang
    assert asked is not None
    entry = machine.queue.waiting.get(gang.key)
    if (entry is None and all(pod.node for pod in ahead)) or (fresh := _afresh(ctx, gang, asked, ahead)) is None:
        return False
    asked = replace(asked, companions=asked.companions and replace(asked.companions, separable=False))

    def fits(wanted: gangs.Gang, free: snapshots.Snapshot) -> bool:
        return isinstance(
            separate_roles.place_under_all_hard_rules(
                machine.placement_search_inputs.with_snapshot(free), wanted, machine.placed_gangs
            ),
            placements.Placement,
        )

    if machine.permanent_rejection(fresh) or fits(asked, machine.capacity.free_capacity_after_terminations(asked)):
        return False
    idle = machine.capacity.empty_cluster_with_outages(asked) or snapshots.empty(machine.snapshot.topology)
    if not fits(asked, idle):
        return fits(fresh, idle)
    if (
        entry is not None
        and (why := diagnoses.diagnose_why_gang_waits(machine, gang.key))
        and why.reason is reasons.Reason.QUOTA
    ):
        return False
    free = machine.capacity.free_capacity_without_pods(fresh, {f"pod/{pod.uid}" for pod in ahead if pod.node}, ())
    return fits(placing.build_restricted_request(machine, fresh, entry.key if entry else None), free)


def _afresh(ctx: Context, gang: TrackedGang, asked: gangs.Gang, ahead: Sequence[pods.Pod]) -> gangs.Gang | None:
    """Return the gang as it would be submitted with replacements for the pods `ahead`. Their volumes still bind it."""

    def request_of(pod: pods.Pod) -> requests.PodRequest:
        return ctx.view.wanted(pod, ctx.compiled).map_node_constraints(
            lambda own: own.without_requirements_from(Source.POD_AFFINITY)
        )

    pending = {each.pod.uid: each.pod for each in gang.workload.companions} | {pod.uid: _unplaced(pod) for pod in ahead}
    untied = replace(gang.workload, gang=inter_pod_affinity.without_affinity(asked))
    try:
        return companion_ties.add(untied, list(pending.values()), request_of, ctx.view.context(ctx.compiled)).gang
    except ValueError:
        return None


def _unplaced(pod: pods.Pod) -> pods.Pod:
    terms = pod.nodes.terms
    with contextlib.suppress(AttributeError, KeyError, TypeError, ValueError):  # users can edit the annotation
        terms = node_selection.terms(json.loads(pod.annotations[names.ORIGINAL_AFFINITY]))
    return replace(pod, node="", nodes=replace(pod.nodes, terms=terms))
