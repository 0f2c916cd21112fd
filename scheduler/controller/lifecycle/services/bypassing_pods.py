"""Counts the running pods of managed namespaces that are older than the namespace's label, or belong to another scheduler.

They stay foreign pods, which Muster never preempts. A hidden gang charges them to their tenant, and makes them replicas of
their service. The devices that a replica leaves behind when it grows elsewhere are reserved like those of such pods.
"""

import contextlib
from collections.abc import Sequence
from dataclasses import replace

from scheduler.controller.lifecycle.actions import Decide, Step
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.services import vacancies
from scheduler.controller.lifecycle.views import allocated_devices
from scheduler.core.gang import events
from scheduler.core.gang.tenants import quotas
from scheduler.core.model import gangs, plugin_resources, requests
from scheduler.core.snapshot import snapshots
from scheduler.inputs.cluster import foreign_usage, ownership
from scheduler.inputs.cluster.indexes import service_index
from scheduler.inputs.node_rules import device_ownership, served_pools
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import services


def may_bypass(pod: pods.Pod | None) -> bool:
    """Return False if the pod alone shows that it holds no devices, or that Muster has placed it."""
    return pod is not None and bool(pod.node) and service_index.uses_devices(pod) and not (pod.ungated or pod.finished)


def gang_name(pod: pods.Pod) -> str:
    """Return the name of the hidden gang that a pod counts in: one for each replica, and one for each other pod."""
    own = services.service_membership_of_pod(pod)
    return f"{pod.namespace}/unplanned-{own.replica if own else pod.name}"


def count(ctx: Context, name: str, changed: Sequence[pods.Pod], now: float) -> Step[gangs.Gang | None]:
    """Update a hidden gang after some of its pods have changed. Return it if it is new and exceeds its tenant's quota."""
    before = ctx.services.bypassing.get(name, {})
    known = before | {pod.uid: pod for pod in changed}
    live = [
        pod for pod in map(ctx.cache.pod_of, known) if pod is not None and not services.is_terminating_or_finished(pod)
    ]
    departed_pods = [pod for pod in before.values() if all(pod.uid != each.uid for each in live)]
    is_replaced = any(pod.uid not in before for pod in live)
    if departed_pods and not is_replaced and vacancies.reserve(ctx, name, departed_pods, now, bool(live)):
        ctx.foreign.retained.update(before)
        return None
    members = [pod for pod in live if gang_name(pod) == name and _bypasses(ctx, pod)]
    gang = hidden_gang(ctx, name, members)
    if gang is None:
        yield from forget(ctx, name)
        return None
    exceeds = not before and not ctx.machine.ledger.has_quota_for(ctx.machine.with_current_quota_charge(gang))
    claims = (claim for pod in members for claim in allocated_devices.claims_of(ctx.cache, pod).values())
    holders, hidden = foreign_usage.holders(members, claims), ctx.machine.gang_history.untracked_gangs.get(name)
    if hidden is None or (hidden.gang, hidden.holders) != (gang, holders):
        ran_s = max([0.0, *(-ctx.seconds_until(pod.started) for pod in members if pod.started)])
        yield Decide(events.GangHidden(gang, holders, ran_s))
    yield from _release(ctx, name)
    ctx.services.bypassing[name] = {pod.uid: pod for pod in members}
    # `bypassed_limits` has a warning of its own for the pods that it evicts.
    return gang if exceeds and not ownership.has_bypassed_queue_with_other_scheduler(members[0], ctx.cache) else None


def reserve_former_place(
    ctx: Context, old: gangs.Gang, grants: Sequence[snapshots.Grant], like: pods.Pod, now: float
) -> Step[None]:
    """Reserve the devices of the gang `old` for its service, although its successor has taken its name.

    The old pods are gone. Copies of `like` stand for them, with UIDs that no event of the cluster concerns.
    """
    name = f"{like.namespace}/former-{like.name}"
    yield from forget(ctx, name)
    ended = []
    for number, grant in enumerate(grants):
        [node] = ctx.machine.capacity.node_names_of([grant])
        ended.append(replace(like, uid=f"former-{number}-{like.uid}", node=node))
        yield from map(Decide, ctx.foreign.retain(ended[-1], grant))
    hidden = replace(old, name=name, preemptible=False, movable=False)
    yield Decide(events.GangHidden(hidden, foreign_usage.holders(ended, ())))
    ctx.services.bypassing[name] = {pod.uid: pod for pod in ended}
    if not vacancies.reserve(ctx, name, ended, now):
        yield from forget(ctx, name)


def forget(ctx: Context, name: str) -> Step[None]:
    """Stop counting a hidden gang."""
    if name in ctx.services.bypassing:
        yield Decide(events.GangCancelled(name))
        ctx.capacity_appeared = True
        yield from _release(ctx, name)


def _release(ctx: Context, name: str) -> Step[None]:
    """Free the devices that were reserved for a replacement after their pods had ended."""
    vacancies.release(ctx, name)
    retained = ctx.foreign.retained.intersection(ctx.services.bypassing.pop(name, ()))
    ctx.foreign.retained -= retained
    ended = (uid for uid in sorted(retained) if (pod := ctx.cache.pod_of(uid)) is None or pod.finished)
    yield from map(Decide, ctx.foreign.ended(ended))


def _bypasses(ctx: Context, pod: pods.Pod) -> bool:
    cache = ctx.cache
    if not (may_bypass(pod) and cache.managed(pod.namespace)) or ctx.is_planned(pod) or pod.uid in ctx.victims:
        return False
    return not device_ownership.manages_any([pod], cache)  # Otherwise its gang is adopted.


def hidden_gang(ctx: Context, name: str, members: Sequence[pods.Pod]) -> gangs.Gang | None:
    roles = tuple(gangs.Role(pod.name, 1, _request(ctx, pod)) for pod in members)
    if not any(map(quotas.role_cost_milli, roles)):
        return None
    own = services.service_membership_of_pod(members[0])
    return gangs.Gang(
        name,
        roles,
        tenant=ctx.view.tenant_of(members[0]),
        priority=min(pod.priority for pod in members),
        preemptible=False,
        movable=False,
        replica=served_pools.replica(members, own, ctx.cache),
        serves=services.is_serving_pod(members[0], ctx.objects),
    )


def _request(ctx: Context, pod: pods.Pod) -> requests.PodRequest:
    """Return the devices that a pod is charged for. A shared claim is charged to the first pod that uses it."""
    claims = (
        (ref, ctx.cache.claim(pod.namespace, ref.claim)) for ref in ownership.claims_muster_may_allocate(pod, ctx.cache)
    )
    if own := tuple(ref for ref, claim in claims if claim and next(iter(claim.reserved), pod.uid) == pod.uid):
        with contextlib.suppress(ValueError):  # Another scheduler may accept what Muster cannot read.
            return ctx.view.wanted(replace(pod, claims=own, scheduler="default-scheduler"), ctx.compiled)
    return requests.PodRequest(accelerators=plugin_resources.filter_accelerator_amounts(pod.extended))
