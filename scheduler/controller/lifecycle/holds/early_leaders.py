"""Starts leader pods without capacity for their followers, if that is the only way to request nodes for those.

An autoscaler sees only pods that exist, and followers are created only once their leaders run. On the same nodes, one
workload at a time starts early, so that two can't share out a node pool's limit and wait for each other.
"""

from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from scheduler.controller.lifecycle import patience, scale_ups
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views.capacity import node_demand
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.queries import placing
from scheduler.core.model import fabrics, gangs
from scheduler.inputs.workloads import identities
from scheduler.inputs.workloads.holds import Verdict
from scheduler.inputs.workloads.observed_gangs import ObservedGang


def start_without_followers(ctx: Context, gang: TrackedGang, workload: ObservedGang, now: float) -> Verdict | None:
    """Leave the followers out of the request of a gang that waits only for their nodes, until it has a plan."""
    asked, was_early, gang.starts_early = workload.gang, gang.starts_early, False
    if asked is None or gang.plan is not None or not workload.complete or not _count_followers(asked):
        return None
    recheck_at = now + patience.RENEW_S
    if was_early and gang.placement is not None and gang.uids == tuple(each.pod.uid for each in workload.members):
        gang.starts_early = True
        return Verdict(replace(workload, gang=gang.workload.gang), recheck_at)
    if not ctx.cache.admission.autoscaler or gang.reserver:
        return None
    alone = _early_request(ctx, gang, asked, now)
    gang.starts_early = alone is not None
    return Verdict(replace(workload, gang=alone) if alone else workload, recheck_at)


def _early_request(ctx: Context, gang: TrackedGang, asked: gangs.Gang, now: float) -> gangs.Gang | None:
    """Return the gang without its followers if it should start now, else None."""
    machine, refusal, since = ctx.machine, gang.status.about.refusal, gang.lacks_nodes_since
    if since is None or refusal is None or refusal.reason in node_demand.OTHERS or gang.scale_up.settles:
        return None
    # Otherwise the pool may have a fixed size. The gang then gets time to start whole, and avoids dead ends.
    counts_on_growth = refusal.permanent or gang.scale_up.has_grown
    wait_s = scale_ups.SETTLE_S if counts_on_growth else ctx.patience.first_node_s
    on_one_node = any(_level(asked, role) == fabrics.NODE_LEVEL for role in asked.roles)
    if (
        now < since + wait_s
        or on_one_node
        or not machine.ledger.has_quota_for(machine.with_current_quota_charge(asked))
    ):
        return None
    alone = replace(asked, roles=tuple(replace(role, followers=None) for role in asked.roles), preempts=False)
    alone = gangs.with_excluded_domains(alone, () if counts_on_growth else _small_domains(ctx, asked))
    unreserved = gangs.with_excluded_domains(alone, _reserved_for_others(ctx, asked))
    if not placing.fits_under_hard_constraints(machine, machine.snapshot, unreserved):
        return None
    usable = sum(node_demand.capacity(machine, role.request)[1] for role in asked.roles)
    rivals = (ctx.placed_gang(other) for other in ctx.registry.gangs.values() if _lacks_followers(ctx, other))
    taken = {grant.node for placed in rivals if placed for grant in placed.placement.grants}
    return alone if taken.isdisjoint(np.flatnonzero(usable).tolist()) else None


def _level(gang: gangs.Gang, role: gangs.Role) -> str:
    """Return the level at which a role shares a domain with its followers, or ""."""
    return role.followers.level or gang.constraint.required if role.followers else ""


def _count_followers(gang: gangs.Gang) -> int:
    return sum(each.count * (role.count if each.level else 1) for role in gang.roles if (each := role.followers))


def _small_domains(ctx: Context, gang: gangs.Gang) -> Iterator[str]:
    """Yield the domains that would have to grow to hold leaders and followers, taking all pods to be like the leaders."""
    tree = ctx.machine.snapshot.topology.tree
    for role in gang.roles:
        if role.followers and (level := tree.level_index(_level(gang, role))):
            domains, total = (
                tree.domains_at_level(level),
                tree.sum_by_domain(node_demand.capacity(ctx.machine, role.request)[1]),
            )
            pods = role.followers.count + (1 if role.followers.level else gang.size)
            enough = min(pods, total[domains].max(initial=0))
            yield from (tree.names[domain] for domain in domains if total[domain] < enough)


def _reserved_for_others(ctx: Context, gang: gangs.Gang) -> Iterator[str]:
    for purpose in (Purpose.STARVING, Purpose.FOLLOWERS, Purpose.MISSING_PODS):
        others = (
            each for each in ctx.machine.reservations.with_purpose(purpose).values() if each.owner.name != gang.name
        )
        yield from (node for each in others for node in each.nodes)


def _lacks_followers(ctx: Context, gang: TrackedGang) -> bool:
    """Return whether a gang is placed, and some of its followers have neither devices nor reserved nodes."""
    asked = gang.workload.gang
    if ctx.machine.is_waiting_for_missing_pods(gang.key):  # the launcher of an MPIJob joins the gang of its workers
        return True
    if gang.placement is None or asked is None or not (gang.starts_early or _count_followers(asked)):
        return False
    reserved = ctx.machine.reservations.with_purpose(Purpose.FOLLOWERS).get(gang.key)
    if reserved is not None and reserved.nodes:
        return False
    stages = (stage.placement for stage in ctx.registry.stages(identities.base(gang.workload.identity).key))
    placed = sum(len(each.grants) for each in stages if each and each.gang.is_follower_of(gang.key))
    finished = 0 if asked.later_stage_roles else sum(pod.phase == "Succeeded" for pod in ctx.all_stages(gang))
    return gang.starts_early or placed + finished < _count_followers(asked)
