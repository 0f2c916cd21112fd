"""Predicts whether a gang's pods will be recreated after they are gone. Operators decide, using these shared helpers."""

from collections import defaultdict
from collections.abc import Iterable, Sequence

from scheduler.core.model.causes import Cause
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, identities, interfaces, observed_gangs, operators, well_known

Replacement = interfaces.Replacement


def of(workload: observed_gangs.ObservedGang, objects: gang_specs.Objects) -> Replacement:
    """Return whether all pods of a gang would be replaced."""
    owners = [member.pod.owner for member in workload.members]
    named = {(owner.kind, owner.name) for owner in owners if owner.uid}
    controllers = interfaces.PodControllers(named, all(owner.uid for owner in owners), is_renamed(workload))
    return operators.of(workload.identity).predict_pod_recreation(workload.identity, controllers, objects)


def of_terminating(workload: observed_gangs.ObservedGang, objects: gang_specs.Objects) -> Replacement | None:
    """Return whether a running gang's pods will be recreated, if all are terminating and Muster did not evict them.

    Return None for any other gang.
    """
    left = [member.pod for member in workload.members if not member.pod.is_finished_or_abandoned]
    if workload.evicted or not any(pod.node for pod in left) or not all(pod.deleting for pod in left):
        return None
    if not operators.of(workload.identity).has_templates and all(is_scaled_away(pod, objects) for pod in left):
        return Replacement.NONE
    return of(workload, objects)


def is_evicted_for_good(workload: observed_gangs.ObservedGang, objects: gang_specs.Objects) -> bool:
    """Return whether all pods of an evicted gang are terminating and will not be recreated as the same gang."""
    is_terminating = workload.evicted and all(
        member.pod.deleting or member.pod.is_finished_or_abandoned for member in workload.members
    )
    return bool(is_terminating) and of(workload, objects) is Replacement.NONE


def is_wanted(stage: observed_gangs.Identity, objects: gang_specs.Objects) -> bool:
    """Return whether a gang's owner still exists and would recreate its missing pods from templates."""
    return operators.of(stage).would_recreate_missing_pods(stage, objects)


def is_unwanted(stage: observed_gangs.Identity, objects: gang_specs.Objects) -> bool:
    """Return whether a gang's owner has pod templates but currently creates no pods for it, like a suspended Job."""
    return operators.of(stage).has_templates and not is_wanted(stage, objects)


def backs_off(workload: observed_gangs.ObservedGang) -> bool:
    """Return whether a controller pauses before it replaces a lost pod of a gang, as a Job does."""
    owning = (each for member in workload.members for each in operators.owning(member.pod))
    return operators.of(workload.identity).is_job or any(each.is_job for each in owning)


def are_allowed(evicted: Sequence[pods.Pod], objects: gang_specs.Objects) -> bool:
    """Return whether the pods' common controller will certainly recreate them after eviction, within its retry limits."""
    pod, known = evicted[0], operators.registry()
    if (operator := known.workloads.get(pod.owner.kind)) is None:
        return pod.owner.kind in (*well_known.REPLACING, *known.unwatched_jobs)
    return _survives(operator, evicted, objects, spare=0)


def retry_limit(evicted: Iterable[pods.Pod], objects: gang_specs.Objects, spare: int) -> Cause | None:
    """Name an owner that evicting these pods is known to fail, or to leave with fewer than `spare` retries, if any."""
    by_owner = defaultdict(list)
    for pod in evicted:
        by_owner[pod.owner].append(pod)
    for owner, own in by_owner.items():
        if owner.kind in well_known.ONE_ATTEMPT:
            return Cause.from_facts("OneAttempt", kind=owner.kind, name=owner.name)
        operator = operators.registry().workloads.get(owner.kind)
        if operator is None or not operator.owner_name_of_pod(own[0]):
            continue
        if objects.get(owner.kind, own[0].namespace, owner.name) and not _survives(operator, own, objects, spare):
            return Cause.from_facts("TooFewRetries", kind=owner.kind, name=owner.name, advice=operator.retry_advice)
    return None


def _survives(
    operator: interfaces.WorkloadOperator, evicted: Sequence[pods.Pod], objects: gang_specs.Objects, spare: int
) -> bool:
    pod = evicted[0]
    if not operator.could_fail_from_eviction(
        operator.gang_identity_of_owner(pod.namespace, pod.owner.name), evicted, objects, spare
    ):
        return True
    outer = (
        (each, each.gang_identity_of_owner(pod.namespace, each.owner_name_of_pod(pod)))
        for each in operators.owning(pod)
    )
    return any(each.restarts_failed_job(identity, objects, evicted, spare) for each, identity in outer)


def keeps_name(pod: pods.Pod) -> bool:
    """Return whether a pod's controller is of a kind that recreates it under the same name."""
    job = operators.registry().unwatched_jobs.get(pod.owner.kind)
    return job.keeps_pod_names if job else pod.owner.kind == "StatefulSet"


def is_renamed(workload: observed_gangs.ObservedGang) -> bool:
    """Return whether a gang is a standalone pod whose replacement has another name, and so is another gang."""
    owned = (member.pod for member in workload.members if member.pod.owner.kind)
    return workload.identity.kind == identities.STANDALONE and not all(map(keeps_name, owned))


def by_controllers(namespace: str, controllers: interfaces.PodControllers, objects: gang_specs.Objects) -> Replacement:
    """Predict from the pods' controllers whether a gang without a single owner will have its pods recreated."""
    if any(kind in well_known.REPLACING for kind, _ in controllers.names):
        return Replacement.AT_ONCE
    watched = {
        kind: each for kind, each in operators.registry().workloads.items() if each.can_watch_owner_objects(objects)
    }
    known = [
        watched[kind].gang_identity_of_owner(namespace, name) for kind, name in controllers.names if kind in watched
    ]
    if any(is_wanted(identity, objects) for identity in known):
        return Replacement.SOON
    return Replacement.UNKNOWN if len(known) < len(controllers.names) else Replacement.NONE


def is_scaled_away(pod: pods.Pod, objects: gang_specs.Objects) -> bool:
    """Return whether a pod's StatefulSet was deleted or scaled to exclude its ordinal. False if sets cannot be watched."""
    number = pod.name.removeprefix(f"{pod.owner.name}-")
    if (pod.owner.api_version, pod.owner.kind) != ("apps/v1", "StatefulSet") or not number.isdecimal():
        return False
    wanted = objects.ordinals(pod.namespace, pod.owner.name)
    return wanted is not None and int(number) not in wanted
