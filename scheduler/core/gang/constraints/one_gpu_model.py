"""Keeps the pods of a role on one GPU model, because a synchronous gang runs at the speed of its slowest GPU.

Roles that can use the same models count as one, like a master and its workers. Every search first runs unrestricted,
and is repeated for each of the `single_model_variants` only if its result mixes models. That is rare, so the rule costs
little.
"""

import itertools
import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from typing import Protocol

import numpy as np
from numpy.typing import NDArray

from scheduler.core.gang import queue_config
from scheduler.core.gang.constraints.label_values import Answer
from scheduler.core.gang.constraints.replacements import RunningGrants
from scheduler.core.gang.parts import deadlines, queues, run_times
from scheduler.core.gang.tenants import cluster_models, quotas
from scheduler.core.model import gangs, reasons, requests
from scheduler.core.model.causes import Cause
from scheduler.core.placement import gpu_speeds, placements, scorings
from scheduler.core.placement.feasibility import node_capacity, refusals
from scheduler.core.placement.packing import model_prices
from scheduler.core.placement.pricing import speed_prices
from scheduler.core.snapshot import fleet_caches, topologies

MAX_MODEL_COMBINATIONS = 16
"""The maximum number of combinations of models to try."""


class View(Protocol):
    """The part of the machine's state that the rule reads."""

    @property
    def config(self) -> queue_config.QueueConfig: ...
    @property
    def scoring(self) -> scorings.Scoring: ...
    @property
    def run_time_history(self) -> run_times.RunTimes: ...
    @property
    def ledger(self) -> quotas.Ledger: ...


def place_preferring_one_gpu_model(state: View, gang: gangs.Gang, place_gang: Callable[[gangs.Gang], Answer]) -> Answer:
    """Place a gang by calling `place_gang`. If the result mixes GPU models, retry on each single model, fastest first.

    The mixed placement is returned if no single model has enough capacity.
    """
    answer = place_gang(gang)
    if isinstance(answer, reasons.Rejection) or not unwanted_model_mix(state, answer):
        return answer
    return next(
        (
            each
            for each in map(place_gang, single_model_variants(state.scoring, gang))
            if isinstance(each, placements.Placement)
        ),
        answer,
    )


def place_missing_pods_preferring_same_model(
    state: View, gang: gangs.Gang, running_grants: RunningGrants, place_gang: Callable[[gangs.Gang], Answer]
) -> Answer:
    """Place a running gang's missing pods with `place_gang`, on its running pods' GPU model if they fit."""
    first, wants_one = place_gang(gang), prefers_one_gpu_model(state.config, state.scoring.topology, gang)
    if wants_one and isinstance(first, placements.Placement) and models_mixed_within_role(state.scoring, first):
        other = place_gang(_restrict_to_running_pods_model(state.scoring, gang, running_grants))
        if isinstance(other, placements.Placement) and len(other.grants) == len(first.grants):
            return replace(other, gang=first.gang)
    return first


def unwanted_model_mix(state: View, placement: placements.Placement) -> tuple[str, ...]:
    """Return the GPU models that a placement mixes within a role, or () if there is no mix or the gang accepts one."""
    return (
        models_mixed_within_role(state.scoring, placement)
        if should_wait_for_one_model(state.config, state.scoring.topology, placement.gang)
        else ()
    )


def wait_deadline_for_one_model(state: View, entry: queues.QueueEntry) -> float:
    """Return the time until which a waiting gang declines placements that mix GPU models.

    The wait is a few times the gang's run time, so that a notebook without an end cannot block it for ever. Learned run
    times may come from smoke tests, so the size of a gang that declares no run time sets a minimum wait. That minimum
    is lower for a gang within its nominal quota, which other tenants' jobs must not delay. The gang's starvation
    deadline always ends the wait.
    """
    gang = entry.gang
    if not should_wait_for_one_model(state.config, state.scoring.topology, gang):
        return math.inf
    if gang.admitted_by is not None:  # Its Kueue quota would be idle for a gain that nobody knows.
        return entry.since
    own_s, for_owner_s = (
        state.run_time_history.run_time_for_queue_order_s(gang),
        deadlines.PRIORITY_STRETCH * deadlines.DEFAULT_RUN_TIME_S,
    )
    least_s = (
        0.0
        if gang.expected_s
        else for_owner_s
        if state.ledger.is_entitled_to_nominal_quota(gang)
        else deadlines.default_run_time_for_size_s(gang)
    )
    wait_s = max(deadlines.PRIORITY_STRETCH * own_s, least_s)
    return min(deadlines.starvation_deadline(entry.since, gang, own_s, state.config), entry.since + wait_s)


def build_one_model_wait_rejection(
    state: View, entry: queues.QueueEntry, placement: placements.Placement
) -> reasons.Rejection:
    """Return the rejection of a gang that waits for one model instead of taking a mixed placement."""
    models = tuple(map(cluster_models.strip_resource_prefix, unwanted_model_mix(state, placement)))
    cause = Cause.from_facts("OneModel", wait_s=wait_deadline_for_one_model(state, entry) - entry.since, models=models)
    return reasons.Rejection(entry.gang.name, reasons.Reason.SLOW, placement.level, causes=(cause,))


def prefers_one_gpu_model(config: queue_config.QueueConfig, fleet: topologies.Topology, gang: gangs.Gang) -> bool:
    """Return whether a gang prefers to have all its pods on a single GPU model.

    It does if its pods communicate, it has not accepted a mix, the cluster has several models, and the
    configuration allows waiting for a faster placement. A service never does: a quick start matters more than
    its speed.
    """
    is_exempt = gang.mixes_models or gang.serves or not gang.communicates
    return config.may_wait_for_faster_placement and not is_exempt and len(model_prices.gpu_model_names(fleet)) > 1


def should_wait_for_one_model(config: queue_config.QueueConfig, fleet: topologies.Topology, gang: gangs.Gang) -> bool:
    """Return whether a gang waits for a single GPU model instead of starting on a mix.

    It does if it `prefers_one_gpu_model` and has several pods. But an elastic gang, or one whose position in the
    queue is fixed, takes whatever is free.
    """
    return (
        gang.min_pods_to_start == gang.size > 1 and not gang.keeps_order and prefers_one_gpu_model(config, fleet, gang)
    )


def models_mixed_within_role(score: scorings.Scoring, placement: placements.Placement) -> tuple[str, ...]:
    """Return the GPU models of the first role that a placement puts on several models, or () if there is no such role."""
    fleet, model = score.topology, _model_index_of_each_node(score.topology)
    if len({model[grant.node] for grant in placement.grants if grant.mask}) < 2:
        return ()
    for roles in _group_roles_by_usable_models(score, placement.gang).values():
        own = (fleet.nodes[grant.node] for _, role, grant in placement.members() if role.name in roles)
        if len(used := {node.gpus[0].model.name for node in own}) > 1:
            return tuple(sorted(used))
    return ()


def single_model_variants_if_mixed(
    config: queue_config.QueueConfig, score: scorings.Scoring, gang: gangs.Gang, nodes: Iterable[int]
) -> list[gangs.Gang]:
    """Return the gang's `single_model_variants` if `nodes` have a mix of GPU models that it would decline, else []."""
    fleet = score.topology
    declines = (
        should_wait_for_one_model(config, fleet, gang)
        and len({*_model_index_of_each_node(fleet)[list(nodes)].tolist()} - {-1}) > 1
    )
    return list(single_model_variants(score, gang)) if declines else []


def single_model_variants(score: scorings.Scoring, gang: gangs.Gang) -> Iterator[gangs.Gang]:
    """Yield the gang with each role restricted to one model, the fastest models first."""
    groups, order = (
        _group_roles_by_usable_models(score, gang),
        model_indexes_fastest_first(score.with_policy_of_gang(gang)),
    )
    choices = ([model for model in order if model in usable] for usable in groups)
    for models in itertools.islice(itertools.product(*choices), MAX_MODEL_COMBINATIONS):
        variant = gang
        for model, roles in zip(models, groups.values(), strict=True):
            for role in roles:
                variant = gangs.with_excluded_domains(variant, _nodes_with_other_models(score.topology, model), role)
        yield variant


def _restrict_to_running_pods_model(
    score: scorings.Scoring, gang: gangs.Gang, running_grants: RunningGrants
) -> gangs.Gang:
    """Return `gang` with each role restricted to the GPU model of its running pods, if those have only one."""
    model, restricted = _model_index_of_each_node(score.topology), gang
    for roles in _group_roles_by_usable_models(score, gang).values():
        used = {
            int(model[running_grants[rank].node])
            for rank, role, _ in gang.pods_in_rank_order()
            if rank in running_grants and role.name in roles
        }
        for role in roles if len(used) == 1 else ():
            restricted = gangs.with_excluded_domains(restricted, _nodes_with_other_models(score.topology, *used), role)
    return restricted


def model_indexes_fastest_first(score: scorings.Scoring) -> list[int]:
    """Return the indexes of the cluster's GPU models, fastest first."""
    speed = gpu_speeds.relative_speed_by_node(score.topology, score.policy.spec.run_time.sorted_gpu_speeds)
    models, nodes = np.unique(_model_index_of_each_node(score.topology), return_index=True)
    return [model for model in models[np.argsort(-speed[nodes], kind="stable")].tolist() if model >= 0]


def _group_roles_by_usable_models(score: scorings.Scoring, gang: gangs.Gang) -> dict[frozenset[int], list[str]]:
    """Group a gang's role names by the GPU models that the roles can use.

    Roles with alternative requests are left out, because they have asked for a mix. A role with a single pod, such as a
    smaller master, joins the roles that can use only some of its models.
    """
    empty, model = node_capacity.empty_cluster_snapshot(score.topology), _model_index_of_each_node(score.topology)
    usable = {
        role: frozenset(
            model[node_capacity.pod_count_upper_bound_by_node(empty, role.request, score.compile_request) > 0].tolist()
        )
        for role in refusals.without_transient_constraints(gang).roles
        if role.request.kind is requests.RequestKind.WHOLE and not role.request.alternatives
    }
    groups = defaultdict[frozenset[int], list[str]](list)
    for role, own in usable.items():
        narrowest = min((other for other in usable.values() if other <= own), key=len)
        groups[narrowest if role.count == 1 else own].append(role.name)
    return groups


@fleet_caches.cache_per_topology(MAX_MODEL_COMBINATIONS)
def _nodes_with_other_models(fleet: topologies.Topology, model: int) -> frozenset[str]:
    """Return the names of the nodes whose GPUs are not of the model with the index `model`."""
    numbers = _model_index_of_each_node(fleet)
    return frozenset(fleet.nodes[row].name for row in np.flatnonzero((numbers != model) & (numbers >= 0)).tolist())


@fleet_caches.cache_per_topology(1)
def _model_index_of_each_node(fleet: topologies.Topology) -> NDArray[np.int64]:
    """Return the index of each node's GPU model, or -1 for a node without GPUs."""
    return np.where(fleet.gpus > 0, speed_prices.number_gpu_models(fleet).model_of_node, -1)
