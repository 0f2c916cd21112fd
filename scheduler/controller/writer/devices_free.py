"""Waits until no other claim holds the devices of a plan.

The decision machine frees a gang's devices immediately, but they stay allocated in the API until the last pod is gone.
New claims are written only after that, so no device is ever in two claims. The wait also covers preemption victims that
block a pod's node in other ways, because the rest of the gang would otherwise start without that pod.
"""

import asyncio
import math
import time
from collections.abc import Awaitable, Callable

from scheduler.common.apiserver import timestamps
from scheduler.controller.lifecycle import overdue_pods
from scheduler.controller.lifecycle.views.planning import occupied_devices, plugin_capacity
from scheduler.controller.lifecycle.views.planning.occupied_devices import Holder
from scheduler.controller.messages import audiences, plugin_messages
from scheduler.controller.writer import device_fence
from scheduler.inputs.cluster import caches, ownership
from scheduler.inputs.node_rules import inter_pod_affinity
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import identities, operators, plans

TERMINATION_WAIT_S = 90.0
"""The minimum time to wait for terminating pods, and also how long to wait past their deletion deadline."""

LONG_GRACE_PERIOD_S = 35.0
"""If a blocking pod has more grace period left than this, other devices are tried at once. The usual period is 30 s."""

POLL_S = 0.05
LATE_POLL_S = 1.0


COMPETITOR_BIND_S = 1.0
"""The time that kube-scheduler needs to bind a pod that was waiting for devices which have just become free."""

UNADMITTED_PODS_THRESHOLD = 2
"""With this many pods on their way to a node, further gangs wait for its kubelet, which may reject every pod."""

ADMISSION_WAIT_S = 2.0
"""The longest time that a gang waits for a kubelet to admit the pods of other gangs, once one of them is bound."""

BINDING_WAIT_S = 8.0
"""The longest time that it waits for that binding, which is slowest in a burst."""


ALIGNMENT_WAIT_S = 90.0
"""The longest wait for a node's GPUs to be known by NUMA node. By default, NFD publishes them once a minute."""


class PluginDevicesTaken(Exception):
    """Device plugin resources that a plan needs are taken or unusable. Nothing of the plan has been written.

    The next plan should avoid the nodes of the pods whose UIDs are in `avoid`.
    """

    def __init__(self, problem: str, avoid: frozenset[str] = frozenset()) -> None:
        super().__init__(problem)
        self.avoid = avoid


async def await_and_reserve_plugin_devices(cache: caches.ClusterCache, plan: plans.Plan) -> None:
    """Wait until a plan's pods fit their nodes' device plugin capacity, and from then on count them against it.

    Competing pods that Muster does not manage go first, because kube-scheduler would bind them between the gang's pods.

    Raises
    ------
    PluginDevicesTaken
    TimeoutError
    """
    if plugin_capacity.has_competitor(cache, plan):
        await asyncio.sleep(COMPETITOR_BIND_S)
        cache.store.catch_up()
    await _await_kubelet_admissions(cache, plan)
    await _await_numa_alignment(cache, plan)
    while (shortage := next(plugin_capacity.shortages(cache, plan), None)) is not None:
        if not shortage.passing:
            raise PluginDevicesTaken(plugin_messages.taken(shortage, plan.identity.namespace))
        await wait_until_devices_are_free(cache, plan)
    for pod in plan.pods:
        cache.live.plugins.begin_ungating(pod.uid, pod.node)


async def _await_numa_alignment(cache: caches.ClusterCache, plan: plans.Plan) -> None:
    """Raise `PluginDevicesTaken` if a Topology Manager would reject a pod of the plan.

    If that is uncertain, wait up to `ALIGNMENT_WAIT_S` for newer NUMA data, and then continue.
    """
    loop = asyncio.get_running_loop()
    end = loop.time() + ALIGNMENT_WAIT_S
    while found := list(plugin_capacity.misalignments(cache, plan)):
        is_over = loop.time() >= end
        if refusing := [each for each in found if each.is_expected and (is_over or not each.may_change)]:
            avoid = frozenset(pod.uid for each in refusing for pod in each.conflicting)
            raise PluginDevicesTaken(
                f"the Topology Manager of node {refusing[0].node} could not align the free GPUs", avoid
            )
        if is_over or not any(each.may_change for each in found):
            return
        await asyncio.sleep(LATE_POLL_S)


async def _await_kubelet_admissions(cache: caches.ClusterCache, plan: plans.Plan) -> None:
    """Wait until each node that is receiving a burst of pods has admitted one. Raise `PluginDevicesTaken` if it rejects one."""
    loop = asyncio.get_running_loop()
    end, bound_by = loop.time() + ADMISSION_WAIT_S, loop.time() + BINDING_WAIT_S
    for ahead in [uids for uids in plugin_capacity.unadmitted(cache, plan) if len(uids) >= UNADMITTED_PODS_THRESHOLD]:
        while there := [pod for pod in map(cache.pod_of, ahead) if pod is not None]:
            if rejected := next((pod for pod in there if pod.rejected), None):
                raise PluginDevicesTaken(f"the kubelet of node {rejected.node} has just rejected another pod")
            if not any(pod.node for pod in there) and any(plugin_capacity.is_bound_soon(cache, pod) for pod in there):
                end = min(loop.time(), bound_by) + ADMISSION_WAIT_S
            if loop.time() >= end or not all(map(plugin_capacity.is_unadmitted, there)):
                break
            await asyncio.sleep(POLL_S)


def describe_plugin_device_shortage(cache: caches.ClusterCache, plan: plans.Plan) -> str:
    """Return a message if other pods took the plan's plugin devices while its GangPlacement was written, otherwise ""."""
    shortage = next(plugin_capacity.shortages(cache, plan), None)
    return plugin_messages.taken(shortage, plan.identity.namespace) if shortage else ""


async def wait_until_devices_are_free(
    cache: caches.ClusterCache,
    plan: plans.Plan,
    timeout_s: float | None = None,
    late: Callable[[list[pods.Pod]], Awaitable[None]] | None = None,
) -> None:
    """Wait until no other claim holds a device of the plan, and no preemption victim blocks its pods.

    Parameters
    ----------
    timeout_s : float, optional
        The default is `TERMINATION_WAIT_S`, extended for victims and for pods with a longer grace period.
    late : callable, optional
        Called every `LATE_POLL_S` with the blocking pods, which may have been overdue before the plan was made.

    Raises
    ------
    TimeoutError
        The message names the blocking pods, or the claims if they have no pods.
    Taken
        A pod of another scheduler has got one of the devices, so that waiting is pointless.
    """
    loop = asyncio.get_running_loop()
    end = loop.time() + (TERMINATION_WAIT_S if timeout_s is None else timeout_s)
    report_at = loop.time()
    # Recompute the full list only after every holder in it has changed.
    while blockers := occupied_devices.holders(cache, plan) or _find_blocking_victims(cache, plan):
        while blockers := _remaining_blockers(cache, plan, blockers):
            _raise_if_taken(cache, blockers)
            over = loop.time() >= end
            if over and (timeout_s is not None or not _is_any_blocker_terminating_in_time(cache, blockers)):
                raise _build_timeout_error(cache, plan, blockers, is_final=timeout_s is None)
            if late is not None and (over or loop.time() >= report_at):
                report_at = loop.time() + LATE_POLL_S
                await late(occupied_devices.users(cache, blockers))
            await asyncio.sleep(LATE_POLL_S if over else POLL_S)


def _raise_if_taken(cache: caches.ClusterCache, blockers: list[Holder]) -> None:
    for holder in (holder for holder in blockers if holder.claim is not None):
        for pod in occupied_devices.users(cache, [holder]):
            is_foreign = not (
                pod.ungated or pod.uid in cache.plans.planned or ownership.has_opted_in_to_muster(pod, cache)
            )
            if is_foreign and not (pod.finished or cache.plans.is_leaving(pod)):
                raise device_fence.Taken(holder.node)


async def await_evicted_pods_of_job(cache: caches.ClusterCache, plan: plans.Plan) -> None:
    """Wait until the evicted pods of a restarting Job have finished or used up their grace period.

    The wait ends after `TERMINATION_WAIT_S`. A Job immediately recreates pods that it does not count as failed. The new
    ranks would miss the last checkpoint, and could connect to the old ranks.
    """
    key, end = identities.base(plan.identity).key, time.monotonic() + TERMINATION_WAIT_S
    kinds = {kind for kind, operator in operators.registry().workloads.items() if operator.counts_deleted_pods}
    old = [pod for pod in cache.gangs.members(key) if pod.evicted and pod.node and pod.owner.kind in kinds]
    for uid in (pod.uid for pod in old):
        while (
            (pod := cache.pod_of(uid))
            and not pod.finished
            and seconds_until_termination_timeout(pod) > TERMINATION_WAIT_S
            and time.monotonic() < end
        ):
            await asyncio.sleep(POLL_S)


def _is_any_blocker_terminating_in_time(cache: caches.ClusterCache, blockers: list[Holder]) -> bool:
    """Return whether a pod that occupies these devices is terminating, and the wait for it has not timed out."""
    return any(
        pod.ends and seconds_to_keep_awaiting_pod(cache, pod) > 0 for pod in occupied_devices.users(cache, blockers)
    )


def _build_timeout_error(
    cache: caches.ClusterCache, plan: plans.Plan, blockers: list[Holder], is_final: bool
) -> TimeoutError:
    """Return an error that names the pods or claims which block a plan. `is_final` means that the wait is abandoned."""
    audience = audiences.Audience(plan.identity.namespace)
    named = sorted({name for holder in blockers for name in _display_names_of_holder(cache, holder, audience)})
    if not occupied_devices.holders(cache, plan):
        what = "its pods can run on their nodes"
    elif is_final:
        what = "it has waited too long for its devices, which become free"
    else:
        what = "its devices become free"
    return TimeoutError(f"{what} when the following have terminated: {', '.join(named[:3])}")


def _remaining_blockers(cache: caches.ClusterCache, plan: plans.Plan, blockers: list[Holder]) -> list[Holder]:
    """Return the occupants of planned devices whose claims are unchanged.

    A device plugin's devices are interchangeable, so their occupants are recomputed.
    """
    if any(holder.claim is None for holder in blockers):
        return occupied_devices.holders(cache, plan) or _find_blocking_victims(cache, plan)
    return [
        holder for holder in blockers if cache.claim_index.on_pool.get(holder.node, {}).get(holder.key) is holder.claim
    ]


def _find_blocking_victims(cache: caches.ClusterCache, plan: plans.Plan) -> list[Holder]:
    """Return the gang's preemption victims that still block its pods, by node resources or anti-affinity."""
    if not cache.plans.leaving:
        return []
    places = [(pod, each.node) for each in plan.pods if (pod := cache.pod_of(each.uid)) is not None and not pod.node]
    gang = next((cache.gangs.gang_of((pod.namespace, pod.name)) for pod, _ in places), None)
    leaving = (cache.pod_of(uid) for uid, successor in cache.plans.leaving.items() if successor == gang)
    victims = [pod for pod in leaving if pod and pod.node and not pod.finished]
    apart = {pod.uid for pod in inter_pod_affinity.keeping_off(victims, places, cache)}
    coming: dict[str, list[pods.Pod]] = {}
    for pod, node in places:
        coming.setdefault(node, []).append(pod)
    blocking = [
        pod
        for pod in victims
        if pod.uid in apart or (pod.node in coming and _victim_uses_capacity_needed_by(cache, pod, coming[pod.node]))
    ]
    return [Holder(pod.node, (pod.namespace, pod.name), None) for pod in blocking if pod.plugin_devices] + [
        Holder(pod.node, key, claim)
        for pod in blocking
        for key in ((pod.namespace, ref.claim) for ref in pod.claims)
        if (claim := cache.claim_index.on_pool.get(pod.node, {}).get(key)) is not None
        and claim.uid not in cache.plans.holders
    ]


def _victim_uses_capacity_needed_by(
    cache: caches.ClusterCache, victim: pods.Pod, incoming_pods: list[pods.Pod]
) -> bool:
    """Return whether `incoming_pods` may need the victim's pod slot, CPU, memory, host port or third-party device."""
    node = cache.live.node(victim.node)
    there = [*(pod for pod in cache.indexed.on_node(victim.node) if not pod.finished), *incoming_pods]
    if node is None or len(there) > node.max_pods or sum(pod.cpu_milli for pod in there) > node.cpu_milli:
        return True
    has_foreign = any((victim.namespace, ref.claim) in cache.claim_index.foreign_claims for ref in victim.claims)
    if has_foreign and any(len(pod.claims) > 1 for pod in incoming_pods):
        return True
    had = {name for name, _ in (*victim.resources, *victim.extended)}
    wanted = (name for pod in incoming_pods for name, _ in (*pod.resources, *pod.extended))
    return sum(pod.memory_mib for pod in there) > node.memory_mib or not had.isdisjoint(wanted)


def is_blocked_by_long_grace_period(cache: caches.ClusterCache, plan: plans.Plan) -> bool:
    """Return whether a terminating pod on the plan's devices has more than `LONG_GRACE_PERIOD_S` of its grace period left."""
    return any(
        pod.ends and seconds_until_termination_timeout(pod) - TERMINATION_WAIT_S > LONG_GRACE_PERIOD_S
        for pod in occupied_devices.users(cache, occupied_devices.holders(cache, plan))
    )


def seconds_until_termination_timeout(pod: pods.Pod) -> float:
    """Return the seconds until a pod's deletion deadline plus `TERMINATION_WAIT_S`, or infinity if it is not being deleted."""
    return timestamps.seconds(pod.ends) + TERMINATION_WAIT_S - time.time() if pod.ends else math.inf


def seconds_to_keep_awaiting_pod(cache: caches.ClusterCache, pod: pods.Pod) -> float:
    """Return how many more seconds a pod's devices count as about to be free, which prevents further preemptions."""
    return seconds_until_termination_timeout(pod) + (
        overdue_pods.VICTIM_S - TERMINATION_WAIT_S if overdue_pods.is_victim(cache, pod) else 0.0
    )


def _display_names_of_holder(cache: caches.ClusterCache, holder: Holder, audience: audiences.Audience) -> list[str]:
    """Return display names for the pods that occupy some devices, or for the claim if it has no pods."""
    users, claim = occupied_devices.users(cache, [holder]), "/".join(holder.key)
    if not audience.may_read(claim):  # A claim's pods are in its namespace.
        return [audience.object("pod" if users else "ResourceClaim", claim, several=True)]
    return [f"pod {pod.name}" for pod in users] or [f"claim {claim}"]
