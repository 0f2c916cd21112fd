"""Finds causes that lie in how an operator or Kueue runs a workload."""

from collections.abc import Iterator

from scheduler.cluster import world
from scheduler.messages import device_holders, waits, wording
from scheduler.model import gangs, reasons
from scheduler.model.causes import Cause
from scheduler.node_rules import assigned_domains
from scheduler.objects import pods
from scheduler.snapshot import admissions
from scheduler.workloads import kueue_domains, well_known
from scheduler.workloads.operators import labelled_groups

wording.define(
    IdleSparkDrivers=lambda domain, count: (
        f"{domain} has {reasons.counted(count, 'driver')} of Spark without a running executor, so this wait may never "
        "end: delete an application, and give drivers other nodes than executors"
    ),
    OlderReplicas="replicas of an older revision keep their GPUs, also when their pods are made anew: "
    "if no room comes, scale the set down until all its replicas are updated",
)


def group_minimum(wait: waits.Wait) -> tuple[Cause, ...]:
    """Return why more pods have to start together than their group asks for."""
    return () if wait.planned else wording.note(labelled_groups.executors_text(wait.workload))


def assignment(wait: waits.Wait) -> tuple[Cause, ...]:
    """Return what is wrong with the domains that Kueue or a leader has chosen for a gang."""
    workload, refusal, compiled = wait.workload, wait.refusal, wait.compiled
    unusable = assigned_domains.advice(workload, compiled.topology, compiled.spellings)
    if unusable or wait.refusal.ends_soon:  # Kueue may have evicted the terminating pods for this gang
        return wording.note(unusable)
    uncounted, roles = kueue_domains.advice(workload, refusal), workload.gang.roles if workload.gang else ()
    # The devices of an unschedulable node may well be free: advice on how Kueue counts them would mislead.
    if uncounted and all(compiled.closes_within(refusal.nearest, role.request.nodes) for role in roles):
        return ()
    return wording.note(uncounted)


def idle_drivers(wait: waits.Wait) -> Iterator[Cause]:
    """Yield the drivers of Spark that wait for executors and hold the CPU, memory or GPUs which executors lack.

    Such drivers may be of other namespaces, so they are only counted. One with GPUs is no news: it is the gang's own.
    """
    known, refusal, fleet = wait.known, wait.refusal, wait.compiled.topology
    of_gpus = refusal.reason in device_holders.LACKING
    if refusal.permanent or wait.refusal.ends_soon or not (of_gpus or refusal.reason in device_holders.CPU_OR_MEMORY):
        return
    members = (each.pod for each in wait.workload.members)
    executor = next((pod for pod in members if pod.labels.get(well_known.SPARK_ROLE) == "executor"), None)
    if executor is None or (there := admissions.rows_of(fleet, refusal.nearest)) is None:
        return
    usable = admissions.admitted(fleet, executor.nodes).lasting[there]
    nodes = (node for node, is_usable in zip(fleet.nodes[there], usable, strict=True) if is_usable)
    running = [pod for node in nodes for pod in known.indexed.on_node(node.name)]
    if of_gpus and any(pod.claims and not (pod.finished or _is_idle_driver(known, pod)) for pod in running):
        return  # that work may end, and leave enough
    count = sum(_is_idle_driver(known, pod) for pod in running if pod.claims or not of_gpus)
    if count > of_gpus:
        yield Cause.of("IdleSparkDrivers", domain=refusal.nearest, count=count)


@waits.when(device_holders.LACKING)
def older_replicas(wait: waits.Wait, _: gangs.Gang) -> Iterator[Cause]:
    """Yield that older replicas of a LeaderWorkerSet have GPUs while an updated one waits; the last are updated first."""
    own = next((member.pod for member in wait.workload.members), None)
    if own is None or wait.workload.identity.kind != well_known.LWS or wait.refusal.ends_soon:
        return

    def is_older(pod: pods.Pod) -> bool:
        runs = pod.namespace == own.namespace and pod.node and pod.claims and not (pod.gone or pod.deleting)
        differs = pod.labels.get(well_known.LWS_REVISION) != own.labels.get(well_known.LWS_REVISION)
        return bool(runs) and differs and _replica(pod) < _replica(own)

    if any(map(is_older, wait.known.indexed.with_label(well_known.LWS_NAME, wait.workload.identity.owner))):
        yield Cause("OlderReplicas")


def _replica(pod: pods.Pod) -> int:
    number = pod.labels.get(well_known.LWS_GROUP, "")
    return int(number) if number.isdecimal() else 0


def _is_idle_driver(known: world.World, pod: pods.Pod) -> bool:
    """Return whether a pod is a driver of Spark that stays, and no other pod of its application has a place."""
    if pod.labels.get(well_known.SPARK_ROLE) != "driver" or pod.gone or pod.deleting:
        return False
    own = known.indexed.with_label(well_known.SPARK_APPLICATION, pod.labels.get(well_known.SPARK_APPLICATION, ""))
    others = (each for each in own if each.namespace == pod.namespace and each.uid != pod.uid)
    return not any(known.node_of(each) and not each.gone for each in others)
