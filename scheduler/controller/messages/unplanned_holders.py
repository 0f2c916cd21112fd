"""Names the unplanned pods of a lower priority whose devices or quota a gang waits for, and why they are not preempted."""

import itertools
from collections.abc import Iterator, Mapping

from scheduler.controller.messages import eviction_advice, waits, wording
from scheduler.core.gang.queries import placing, pod_fitting, unplanned_victims
from scheduler.core.model import gangs, reasons
from scheduler.core.model.causes import Cause
from scheduler.inputs.objects import pods

NAMED = 3
"""The maximum number of pods listed in a message."""

SPARE_CLAIMS = 256
"""How many more claims are examined than the gang needs GPUs. It bounds the cost in a large cluster."""

OBSTACLES = {
    "claims": "kube-scheduler does not preempt pods to free their ResourceClaims, so delete these pods",
    "policy": "its preemptionPolicy or preemption delay prevents their preemption, so wait for them to end",
    "binder": "to preempt them, recreate it without schedulerName: muster",
    "priority": "to preempt them, set a priorityClassName on its pods too",
    "tenant": "they count against another tenant, so wait for them to end",
    "setting": "delete them, or have an administrator set --preempt execute",
    "neighbours": "kube-scheduler might preempt other pods of their nodes instead, so delete them",
}

wording.define(
    HeldByUnplannedPods=lambda pods, obstacle: (
        f"lower-priority pods that Muster did not place hold the devices: {reasons.summarize_names(pods, NAMED)}; "
        + OBSTACLES[obstacle]
    ),
    QuotaOfUnplannedPods=lambda pods: (
        f"lower-priority pods that Muster did not place hold the quota: {reasons.summarize_names(pods, NAMED)}; "
        "they are not preempted for quota, so delete them or raise the quota"
    ),
)


@waits.when(eviction_advice.LACKS_CAPACITY)
def not_preempted(wait: waits.Wait, gang: gangs.Gang) -> Iterator[Cause]:
    """Yield a cause naming such pods, if the gang would fit without them."""
    machine = wait.machine
    if wait.refusal.permanent or wait.refusal.is_capacity_free_soon or not (lower := dict(_lower_priority(wait, gang))):
        return
    own = machine.placed_gangs[gang.name].placement.grants if gang.name in machine.placed_gangs else ()
    freed_holders = {*lower, *(f"pod/{pod.uid}" for pod in lower.values()), *machine.foreign.terminating}
    free = machine.capacity.free_capacity_without_pods(gang, freed_holders, own)
    if not placing.fits_under_hard_constraints(machine, free, gang):
        return
    able = unplanned_victims.preemptible_foreign_pod_priorities(machine, gang).keys()
    if placing.fits_under_hard_constraints(
        machine, machine.capacity.free_capacity_without_pods(gang, able | machine.foreign.terminating, own), gang
    ):
        return  # Something else keeps it waiting.
    answer = pod_fitting.place_missing_pods(machine, free, gang, {})
    nodes = () if isinstance(answer, reasons.Rejection) else machine.capacity.node_names_of(answer.grants)
    if staying := {holder: pod for holder, pod in lower.items() if pod.node in nodes and holder not in able}:
        named = tuple(sorted({pod.key for pod in staying.values()}))
        yield Cause.from_facts("HeldByUnplannedPods", pods=named, obstacle=_obstacle(wait, gang, staying))


@waits.when({reasons.Reason.QUOTA})
def hold_quota(wait: waits.Wait, gang: gangs.Gang) -> Iterator[Cause]:
    """Yield a cause naming such pods of the gang's own tenant, as many as must go for the quota to allow it."""
    machine, least = wait.machine, gangs.truncate_to_first_pods(gang, gang.min_pods_to_start)
    own = [each for each in machine.gang_history.untracked_gangs.values() if each.gang.tenant == gang.tenant]
    if not own or gang.name in machine.placed_gangs or machine.ledger.has_quota_for(least):
        return
    lower, trial, named = dict(_lower_priority(wait, gang)), machine.ledger.what_if_copy(), set[str]()
    for each in sorted(own, key=lambda each: (each.gang.priority, each.gang.name)):
        if keys := {lower[holder].key for holder in each.holders if holder in lower}:
            named |= keys
            trial.adjust_usage_by_gang(each.gang, -1)
            if trial.has_quota_for(least):
                yield Cause.from_facts("QuotaOfUnplannedPods", pods=tuple(sorted(named)))
                return


def _lower_priority(wait: waits.Wait, gang: gangs.Gang) -> Iterator[tuple[str, pods.Pod]]:
    """Yield the holders of devices, each with its running pod."""
    foreign, cache, below = wait.machine.foreign, wait.cache, max(gang.priority, gang.kube_scheduler_priority)
    users = (
        {each: each.removeprefix("pod/") for each in foreign.on_plugins}
        if foreign.lowest_priority_with_plugin_devices < below
        else {}
    )
    claims = ((pool, claim) for pool, there in cache.claim_index.on_pool.items() for claim in there.values())
    unplanned = (each for each in claims if each[1].uid not in cache.plans.holders and len(each[1].reserved) == 1)
    for pool, claim in itertools.islice(unplanned, gang.gpus + SPARE_CLAIMS) if foreign.has_gpu_users else ():
        users[f"claim/{claim.uid}/{pool}"] = claim.reserved[0]
    for holder, uid in users.items():
        if (pod := cache.pod_of(uid)) and pod.priority < below and not (pod.ungated or cache.plans.is_leaving(pod)):
            yield holder, pod


def _obstacle(wait: waits.Wait, gang: gangs.Gang, staying: Mapping[str, pods.Pod]) -> str:
    machine = wait.machine
    applies = {
        "claims": not staying.keys() <= machine.foreign.on_plugins.keys(),
        "policy": not gang.preempts,
        "binder": gang.binds_directly,
        "priority": any(pod.priority >= gang.kube_scheduler_priority for pod in staying.values()),
        "tenant": not unplanned_victims.find_quota_protected_pods(machine, gang).isdisjoint(staying),
        "setting": not machine.config.preempt,
    }
    return next(filter(applies.get, applies), "neighbours")
