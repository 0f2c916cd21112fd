"""Finds the causes of a wait that only the gang's life cycle knows."""

from collections.abc import Iterator

from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.lifecycle.views import faulty_pods
from scheduler.controller.messages import (
    audiences,
    deciding_causes,
    gang_messages,
    health_messages,
    scale_up_messages,
    waits,
    wording,
)
from scheduler.core.gang.preemption import eviction_offers
from scheduler.core.gang.queries import added_nodes
from scheduler.core.model.causes import Cause

wording.define(
    Offer="{text}", ScaleUpStalled="{text}", UnseenTopology="{text}", OlderPods="{text}", PodUnhealthy="{text}"
)
wording.define(NodesBeforeReclaim=scale_up_messages.before_reclaim, NodesBeyondLimit=scale_up_messages.BEYOND_LIMIT)


def find(ctx: Context, gang: TrackedGang, wait: waits.Wait) -> Iterator[Cause]:
    """Yield what hinders a gang's scale-up, its pods of an older template, and the faults of its running pods."""
    if stalled := scale_up_messages.stalled(gang.scale_up, wait.refusal, wait.epoch_s):
        if deciding_causes.is_too_large_only_as_gang(wait.refusal, gang.workload):
            stalled += f"; {deciding_causes.SET_MIN_MEMBER}"
        yield Cause.from_facts("ScaleUpStalled", text=wording.clause(stalled))
    if unseen := scale_up_messages.unseen_topology(gang.scale_up, gang.workload.gang, ctx.cache.admission.autoscaler):
        yield Cause.from_facts("UnseenTopology", text=wording.clause(unseen))
    if gang.scale_up.over_quota and not wait.refusal.permanent and wait.gang is not None:
        yield Cause.from_facts("NodesBeyondLimit", tenant=wait.gang.tenant)
    elif _would_reclaim(ctx, gang, wait):
        autoscaler, wait_s = ctx.cache.admission.autoscaler, ctx.patience.first_node_s
        yield Cause.from_facts("NodesBeforeReclaim", autoscaler=autoscaler, wait_s=wait_s)
    if older := gang_messages.older_pods(gang):
        yield Cause.from_facts("OlderPods", text=wording.clause(older))
    if gang.plan and (unhealthy := faulty_pods.report(ctx, gang)):
        yield Cause.from_facts("PodUnhealthy", text=health_messages.unhealthy(ctx, unhealthy))


def _would_reclaim(ctx: Context, gang: TrackedGang, wait: waits.Wait) -> bool:
    """Return whether a gang could start on what other tenants have borrowed, and waits for new nodes instead."""
    asked, is_lent = wait.gang, any(cause.reason == "QuotaLent" for cause in wait.further)
    if asked is None or not (is_lent and asked.preempts and ctx.machine.config.preempt):
        return False
    return gang.lacks_nodes_since is not None and added_nodes.should_wait_for_new_nodes(ctx.machine, asked)


def offered(offer: eviction_offers.EvictionOffer, audience: audiences.Audience) -> Cause:
    """Return the cause that names the gangs whose preemption or move would let a gang start."""
    return Cause.from_facts("Offer", text=gang_messages.offered(offer, audience.gang))
