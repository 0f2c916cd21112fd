"""Finds causes that lie in how an operator or Kueue runs a workload."""

from collections.abc import Iterator

from scheduler.controller.messages import device_holders, service_messages, waits, wording
from scheduler.core.model import gangs, reasons
from scheduler.core.model.causes import Cause
from scheduler.core.snapshot import node_masks
from scheduler.inputs.cluster import caches
from scheduler.inputs.node_rules import assigned_domains
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import kueue_domains, operators

wording.define(
    IdleSparkDrivers=lambda domain, count: (
        f"{domain} has {reasons.format_count(count, 'Spark driver')} without a running executor, so this wait may never "
        "end: delete an application, and run drivers and executors on different nodes"
    ),
    OlderReplicas=(
        "replicas of an older revision keep their GPUs, even when their pods are recreated: if no capacity becomes "
        "free, scale the set down until all its replicas are updated"
    ),
)


def group_minimum(wait: waits.Wait) -> tuple[Cause, ...]:
    """Report if more pods of a pending gang must start together than its PodGroup's minimum states."""
    return (
        ()
        if wait.planned
        else wording.advice(
            "".join(each.explain_need_above_minimum(wait.workload) for each in operators.registry().all)
        )
    )


def assignment(wait: waits.Wait) -> tuple[Cause, ...]:
    """Report if a pending gang does not fit in the domains to which Kueue, or its leader pod's location, restricts it."""
    workload, refusal, compiled = wait.workload, wait.refusal, wait.compiled
    unusable = assigned_domains.advice(workload, compiled.topology, compiled.spellings)
    if unusable or wait.refusal.is_capacity_free_soon:  # Kueue may have evicted the terminating pods for this gang
        return wording.advice(unusable)
    uncounted, roles = kueue_domains.advice(workload, refusal), workload.gang.roles if workload.gang else ()
    # The devices of an unschedulable node may well be free: advice on how Kueue counts them would mislead.
    if uncounted and all(compiled.closes_within(refusal.nearest, role.request.nodes) for role in roles):
        return ()
    return wording.advice(uncounted)


def idle_drivers(wait: waits.Wait) -> Iterator[Cause]:
    """Yield a cause if Spark drivers without executors hold the CPU, memory or GPUs that this gang's executors need.

    The drivers may be in other namespaces, so they are only counted. A single driver with GPUs is assumed to be the
    gang's own and is not reported.
    """
    cache, refusal, fleet = wait.cache, wait.refusal, wait.compiled.topology
    of_gpus = refusal.reason in device_holders.LACKING
    if (
        refusal.permanent
        or wait.refusal.is_capacity_free_soon
        or not (of_gpus or refusal.reason in device_holders.CPU_OR_MEMORY)
    ):
        return
    members = (each.pod for each in wait.workload.members)
    executor = next(
        (pod for pod in members if any(each.is_executor_pod(pod) for each in operators.registry().all)), None
    )
    if executor is None or (there := node_masks.node_rows_of_domain(fleet, refusal.nearest)) is None:
        return
    usable = node_masks.find_eligible_nodes(fleet, executor.nodes).allowed_by_permanent_constraints[there]
    nodes = (node for node, is_usable in zip(fleet.nodes[there], usable, strict=True) if is_usable)
    running = [pod for node in nodes for pod in cache.indexed.on_node(node.name)]
    if of_gpus and any(pod.has_devices and not (pod.finished or _is_idle_driver(cache, pod)) for pod in running):
        return  # those pods may finish and free enough GPUs
    count = sum(_is_idle_driver(cache, pod) for pod in running if pod.has_devices or not of_gpus)
    if count > of_gpus:
        yield Cause.from_facts("IdleSparkDrivers", domain=refusal.nearest, count=count)


@waits.when(device_holders.LACKING)
def older_replicas(wait: waits.Wait, _: gangs.Gang) -> Iterator[Cause]:
    """Yield a cause if replicas of an older revision hold GPUs while an updated replica waits."""
    if not (wait.refusal.is_capacity_free_soon or any(service_messages.blocked_rollout(wait))) and operators.of(
        wait.workload.identity
    ).is_blocked_by_older_replicas(wait.workload, wait.cache.gangs.objects):
        yield Cause("OlderReplicas")


def _is_idle_driver(cache: caches.ClusterCache, pod: pods.Pod) -> bool:
    """Return whether a pod is a live Spark driver none of whose executors has a node."""
    created = (each.executor_pods_of_driver(pod, cache.gangs.objects) for each in operators.registry().all)
    return any(
        own is not None and not any(cache.node_of(each) and not each.is_finished_or_abandoned for each in own)
        for own in created
    )
