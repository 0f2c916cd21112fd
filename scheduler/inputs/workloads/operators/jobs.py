"""Treats a Job as a gang of the unfinished pods that it runs concurrently.

``parallelism`` pods run at a time. ``spec.scheduling`` (Kubernetes 1.37) may set a topology level and a minimum. A Job
is a gang even without a gang policy, because a pod that starts alone would hold devices while waiting for its peers.

With more ``completions``, the pods are standalone unless the Job declares a gang (see `independent_pods`). The next
index then replaces a finished one, so the gang keeps its size until the last indexes start.
"""

import bisect
import itertools
import math
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from scheduler.common.apiserver.json_objects import JsonDict, JsonObject
from scheduler.core.model import names
from scheduler.core.model.eviction_risks import Risk
from scheduler.inputs.objects import job_suspensions, kueue, pods
from scheduler.inputs.workloads import (
    disruptions,
    gang_specs,
    identities,
    independent_pods,
    interfaces,
    kueue_domains,
    launch_commands,
    observed_gangs,
    operators,
    ranks,
    watched_kinds,
    well_known,
)
from scheduler.inputs.workloads.groups import batch_pod_groups, group_labels, group_objects, group_rules

KIND = "Job"

OWN_SIZES = (names.MIN_MEMBER, names.SEGMENT_SIZE, well_known.KUEUE_SLICE_SIZE, well_known.KUEUE_SLICE_LAYERS)
"""Annotations that set how many of a Job's pods must start together."""


DISRUPTED = "DisruptionTarget"
"""The condition of pods that are evicted."""

POLICY = f"podFailurePolicy.rules: [{{action: Ignore, onPodConditions: [{{type: {DISRUPTED}}}]}}]"
DEFAULT_BACKOFF_LIMIT = 6
PER_INDEX = "backoffLimitPerIndex"
INDEX_FAILURES = "batch.kubernetes.io/job-index-failure-count"

PREFECT_FLOW_RUN = "prefect.io/flow-run-id"
"""The label of the Jobs that Prefect's worker submits."""

SIGNALLED = (1, 137, 143)
"""The exit codes of an evicted container: those of SIGKILL and SIGTERM, and that with which torchrun answers SIGTERM."""


@dataclass(frozen=True, slots=True)
class RemainingPods:
    """The pods that a Job must run now, given what has already finished.

    Attributes
    ----------
    slots : tuple of int
        The completion indexes that must run now. For a non-indexed Job, consecutive numbers from 0.
    stride : int
        The number of indexes that the Job can ever use.
    full : int
        The number of concurrent pods before any has finished.
    """

    slots: tuple[int, ...]
    indexed_pods: tuple[gang_specs.IndexedPod, ...]
    indexed: bool
    stride: int
    full: int


def share(job: JsonObject | None) -> tuple[str, int]:
    """Return the key (`group_rules.key_of`) of the pod group in a Job's template, and the Job's parallelism."""
    spec = (job or {}).get("spec") or {}
    template = spec.get("template") or {}
    named = group_labels.named(gang_specs.labels(template), gang_specs.annotations(template))
    return group_rules.of_template(template) or group_rules.marked(named), spec.get("parallelism", 1)


def _without_counts(job: JsonDict) -> JsonDict:
    """Strip a Job's resourceVersion and live pod counts, so that starting pods do not change the cached object."""
    metadata = {key: value for key, value in job["metadata"].items() if key not in ("managedFields", "resourceVersion")}
    status = {
        key: value for key, value in (job.get("status") or {}).items() if key not in ("active", "ready", "terminating")
    }
    return {**job, "metadata": metadata, "status": status}


class Job(interfaces.WorkloadOperator):
    """The operator that treats each batch/v1 Job as a gang."""

    kind, prefix = KIND, "job"
    watches = (
        watched_kinds.WatchedKind(
            "batch",
            "jobs",
            ("v1",),
            "Each is a gang, or a part of one.",
            KIND,
            read=_without_counts,
            required=True,
            pod_group=share,
            failure=watched_kinds.Failure("FailureTarget"),  # the controller adds Failed once the pods are gone
            suspends=True,
        ),
    )
    kueue_kinds = (KIND,)
    is_job = has_uniform_pods = counts_deleted_pods = True
    retry_advice = f"raise its backoffLimit, or recreate it with {POLICY}"
    spec_types = {
        "Job": "metadata:Metadata spec:JobSpec",
        "JobSpec": "activeDeadlineSeconds backoffLimit backoffLimitPerIndex completionMode completions managedBy "
        "manualSelector maxFailedIndexes parallelism podFailurePolicy podReplacementPolicy scheduling selector successPolicy "
        "suspend template:PodTemplate ttlSecondsAfterFinished",
    }

    def gang_identity_of_pod(self, pod: pods.Pod, owner: str) -> observed_gangs.Identity | None:
        """Return the Job's gang, or the gang of a differently named PodGroup in the pod's label, as for an MPIJob launcher."""
        if group_labels.by_label(pod) in ("", owner):
            return self.gang_identity_of_owner(pod.namespace, owner)
        return identities.of(replace(pod, owner=pods.Owner(), group=""))

    def gang_identity_of_kueue_workload(self, item: JsonObject, owner: pods.Owner) -> observed_gangs.Identity | None:
        """Return the gang of a batch/v1 Job's Workload. Ignore custom kinds that are also called Job, such as Volcano's."""
        return None if "." in owner.api_version else super().gang_identity_of_kueue_workload(item, owner)

    def is_owner_part_of_larger_gang(self, pod: pods.Pod, objects: gang_specs.Objects) -> bool:
        """Return whether the pod's Job is only part of a gang: its pod group needs more pods, or starts with other groups."""
        if not pod.group:
            return _is_labelled_part(pod, objects)
        own = objects.get(well_known.POD_GROUP, pod.namespace, pod.group)
        if own is None:
            return False
        parent = (own.get("spec") or {}).get("parentCompositePodGroupName")
        if parent and gang_specs.gang_rule(objects.get(well_known.COMPOSITE_POD_GROUP, pod.namespace, parent) or {}):
            return True
        group, count = share(objects.get(KIND, pod.namespace, pod.owner.name))
        return group == pod.group and 0 < count < (gang_specs.gang_rule(own).get("minCount") or 0)

    def is_pod_independent_of_siblings(self, pod: pods.Pod, objects: gang_specs.Objects) -> bool:
        # kube-scheduler binds the pods of a native PodGroup together, whatever its policy.
        item = None if pod.group else objects.get(KIND, pod.namespace, pod.owner.name)
        return item is not None and independent_pods.are_standalone(item, pod.annotations)

    def build_gang_specs(
        self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: gang_specs.Objects
    ) -> tuple[gang_specs.GangSpec, ...]:
        """Describe the gang of a Job that is not part of a larger workload."""
        item = gang_specs.required(objects, KIND, identity.namespace, identity.owner)
        where = f"Job {identity.namespace}/{identity.owner}"
        spec = item.get("spec") or {}
        uid = item["metadata"].get("uid", "")
        status, own = item.get("status") or {}, [member for member in members if member.owner.uid in (uid, "")]
        left = work(spec, status, own, where, objects.surplus(identity))
        if 0 < (granted := _granted(own, uid, objects)) < len(left.slots):
            own = [member for member in own if well_known.KUEUE_ELASTIC_GATE not in member.gates]
            left = replace(work({**defaulted(spec), "parallelism": granted}, status, own, where), stride=left.stride)
        if 0 < (places := _places(left, objects)) < len(left.slots):
            let_in = [member for member in own if well_known.KUEUE_TOPOLOGY_GATE not in member.gates]
            left = replace(work({**defaulted(spec), "parallelism": places}, status, let_in, where), full=left.full)
        part = gang_specs.RoleSpec(
            role="pods",
            where=f"{where}, spec.template",
            slots=left.slots,
            indexed_pods=left.indexed_pods,
            numbered=left.indexed,
            full=left.full,
            numbers=left.slots if left.indexed else ranks.numbers_left(members, len(left.slots)),
            span=left.stride,
            template=spec.get("template") or {},
        )
        owner = gang_specs.owner_of(item, "batch/v1", KIND)
        scheduling = spec.get("scheduling") or {}
        gang = (scheduling.get("schedulingPolicy") or {}).get("gang") or {}
        least = gang_specs.amount(gang.get("minCount"), 0, where, "spec.scheduling.schedulingPolicy.gang.minCount")
        if alone := independent_pods.start_alone(item, *(pod.annotations for pod in own)):
            least = 1
        if least and disruptions.only_whole(scheduling):
            least = max(least, disruptions.running(indexed.pod for indexed in left.indexed_pods))
        notes = [pod.annotations for pod in own]
        least = least or _minimum_for_others(identity.namespace, item, own, objects)
        least = least or elastic_minimum({**item, "spec": spec}, *notes)
        together = gang_specs.Cohesion.DECLARED if least else cohesion([{**item, "spec": spec}], objects, *notes)
        return (
            gang_specs.GangSpec(
                identity,
                owner,
                where,
                (part,),
                item,
                required=gang_specs.topology(scheduling, where),
                min_member=min(least, len(left.slots)),
                cohesion=together,
                communicates=not alone,
                first_pod_leads=launch_commands.meets_at_first_pod(spec.get("template") or {}),
                suspended=job_suspensions.is_suspended(item),
            ),
        )

    def find_embedded_workload_template(self, item: JsonObject) -> JsonObject | None:
        is_cron = item["kind"] == "CronJob" and str(item.get("apiVersion") or "").rpartition("/")[0] in (
            "",
            "apps",
            "batch",
        )
        return item["spec"]["jobTemplate"] or {} if is_cron else None

    def placeholder_workload_and_job_labels(
        self, identity: observed_gangs.Identity, part: gang_specs.RoleSpec
    ) -> tuple[str, str]:
        return identity.owner, identity.owner

    def find_eviction_risks(
        self, item: JsonObject, members: Sequence[pods.Pod], objects: gang_specs.Objects
    ) -> Iterator[Risk]:
        if is_resubmitted(item):
            yield Risk.RESUBMITTED
        elif reasons := predict_failure_reasons(item, members, counted=not objects.may_suspend()):
            yield risk_of(reasons)
        if is_work_queue(item.get("spec") or {}):
            yield Risk.WORK_QUEUE

    def is_evicted_whole(self, item: JsonObject) -> bool:
        return not independent_pods.runs_in_waves(item.get("spec") or {})

    def could_fail_from_eviction(
        self,
        identity: observed_gangs.Identity,
        evicted: Sequence[pods.Pod],
        objects: gang_specs.Objects,
        spare: int = 0,
    ) -> bool:
        item = self.find_owner_object(identity, objects)
        if item is None or any(self.must_fail_with_pod(item, pod) for pod in evicted):
            return True
        return bool(failure_reasons(item, evicted, spare, not objects.may_suspend()))

    def must_fail_with_pod(self, item: JsonObject, pod: pods.Pod) -> bool:
        return pod.phase == "Running" and is_resubmitted(item)

    def would_complete_without_pod(self, item: JsonObject, pod: pods.Pod) -> bool:
        status = item.get("status") or {}
        succeeded = status.get("succeeded") or (status.get("uncountedTerminatedPods") or {}).get("succeeded")
        return pod.phase == "Running" and bool(succeeded) and is_work_queue(item.get("spec") or {})

    def replaces_terminating_pod(self, item: JsonObject, pod: pods.Pod) -> bool:
        spec = item.get("spec") or {}
        waits = "podFailurePolicy" in spec or spec.get("podReplacementPolicy") == "Failed"
        is_over = "deletionTimestamp" in item["metadata"] or ended(item.get("status") or {})
        # The pod counts even if it has lost its finalizer, because the cached status may not show its failure yet.
        return not (waits or is_over or failure_reasons(item, [replace(pod, deleting=False)]))

    def pod_sets_without_finished_pods(
        self, identity: observed_gangs.Identity, admitted: tuple[kueue.PodSet, ...], objects: gang_specs.Objects
    ) -> tuple[kueue.PodSet, ...]:
        """Reduce a readmitted Job's pod sets to its unfinished pods that have a slot in the topology assignment.

        Kueue counts permanently failed indexes as remaining, and assigns domains only to full slices.
        """
        [part] = self.build_gang_specs(identity, (), objects)[0].parts
        if len(part.slots) >= part.full:
            return admitted
        return tuple(unfinished_pods(_with_places(podset), sorted(part.slots), part.numbered) for podset in admitted)

    def owner_after_kueue_admission(self, item: JsonObject, workload: kueue.Workload) -> JsonObject:
        """Return the Job with its parallelism lowered to the admitted count if Kueue admits it only partially."""
        spec, count = defaulted(item["spec"]), workload.podsets[0].count
        left = work(spec, item.get("status") or {}, (), f"Job {workload.namespace}/{workload.owner.name}")
        return {**item, "spec": {**spec, "parallelism": count}} if count < len(left.slots) else item

    def describe_owner_completion(
        self, identity: observed_gangs.Identity, item: JsonObject, objects: gang_specs.Objects
    ) -> str:
        return f"{identity.where} has ended" if ended(item.get("status") or {}) else ""

    def would_recreate_missing_pods(self, stage: observed_gangs.Identity, objects: gang_specs.Objects) -> bool:
        return (
            super().would_recreate_missing_pods(stage, objects)
            and (self.object_with_gang_settings(stage, objects).get("spec") or {}).get("parallelism") != 0
        )


def _is_labelled_part(pod: pods.Pod, objects: gang_specs.Objects) -> bool:
    """Return whether a pod's Job is only part of another scheduler's pod group.

    That is the case if the group needs more pods than the Job runs, has an unknown minimum, has several tasks, or is
    linked to other groups.
    """
    if not (own := group_rules.key_of(pod)):
        return False
    if batch_pod_groups.linked(pod, objects):
        return True
    if group_labels.by_label(pod):
        return False
    group, count = share(objects.get(KIND, pod.namespace, pod.owner.name))
    if group != own or count <= 0:
        return False
    try:
        if group_labels.counted(pod.labels, pod.annotations):
            least = group_labels.least(pod)
            return least is None or count < least
        above = batch_pod_groups.of(pod, objects)
        return above is not None and (count < above.least() or sum(map(bool, above.tasks().values())) > 1)
    except ValueError:
        return False  # the Job is rejected for this error elsewhere


def elastic_minimum(job: JsonObject, *others: Mapping[str, str]) -> int:
    """Return the minimum that a Job's command states, or 0. A gang policy and annotations of size take precedence."""
    template = job["spec"].get("template") or {}
    least = launch_commands.elastic_minimum(template)
    if not least or independent_pods.declares_gang(job, *others):
        return 0
    every = gang_specs.annotations(job), gang_specs.annotations(template), *others
    return 0 if any(key in each for each in every for key in OWN_SIZES) else least


def cohesion(
    several: Sequence[JsonObject], objects: gang_specs.Objects, *others: Mapping[str, str]
) -> gang_specs.Cohesion:
    """Return the cohesion of a gang of Jobs. It is evicted whole, unless that could spend retries that nobody offered."""
    if objects.may_suspend() or any(independent_pods.declares_gang(job, *others) for job in several):
        return gang_specs.Cohesion.DECLARED
    return gang_specs.Cohesion.WITHIN_RETRIES


def is_work_queue(spec: JsonObject) -> bool:
    """Return whether a Job runs several pods, and recreates none of them once one has succeeded."""
    return independent_pods.runs_in_waves(spec) and spec.get("completions") is None


def is_resubmitted(item: JsonObject) -> bool:
    """Return whether a Job's program answers SIGTERM by having its work submitted again, as another Job.

    Prefect does that if the Job has no retries. The Job must then fail, or the flow would run twice.
    """
    return PREFECT_FLOW_RUN in gang_specs.labels(item) and (item.get("spec") or {}).get("backoffLimit") == 0


def predict_failure_reasons(item: JsonObject, members: Sequence[pods.Pod], counted: bool) -> set[str]:
    """Return the reasons with which a Job, or a template of one, could fail after an eviction and one later crash."""
    spec = defaulted(item.get("spec") or {})
    if spec.get("backoffLimit") is None and spec.get(PER_INDEX) is None:
        spec = {**spec, "backoffLimit": DEFAULT_BACKOFF_LIMIT}
    size = min((each for each in (spec["parallelism"], spec["completions"]) if isinstance(each, int)), default=1)
    crashed = 1 if independent_pods.runs_in_waves(spec) else size  # One rank's crash fails all the others.
    worst = max((pod.annotations for pod in members if counted), key=_index_failures, default={})
    evicted = pods.Pod("", "", "", "", {}, worst, node="any")
    return failure_reasons({**item, "spec": spec}, [evicted], 1, counted, others=max(0, size + crashed - 2))


def predict_crash_reasons(item: JsonObject) -> set[str]:
    """Return the reasons with which a Job could fail if its pods crash again and again, because their peers are gone."""
    spec = item.get("spec") or {}
    rules = [rule for rule in (spec.get("podFailurePolicy") or {}).get("rules") or () if not _disrupted(rule)]
    without_retries = {"podFailurePolicy": {"rules": rules}, PER_INDEX if PER_INDEX in spec else "backoffLimit": 0}
    return predict_failure_reasons({"spec": {**spec, **without_retries}}, (), counted=True)


def risk_of(reasons: set[str]) -> Risk:
    """Return the risk of a Job that could fail with these reasons."""
    return Risk.FAILURE_RULE if "PodFailurePolicy" in reasons else Risk.JOB_RETRIES


def _index_failures(annotations: Mapping[str, str]) -> float:
    count = annotations.get(INDEX_FAILURES, "0")[:10]
    return int(count) if count.isdecimal() else math.inf


def failure_reasons(
    item: JsonObject, evicted: Sequence[pods.Pod], spare: int = 0, counted: bool = True, others: int = 0
) -> set[str]:
    """Return the reasons with which a Job could fail if these pods were evicted and it had `spare` fewer retries.

    A rule with the action ``FailJob`` also applies to pods that are not `counted`. `others` is a number of further
    failed pods, which count only against the limit of the whole Job.
    """
    spec, status = item.get("spec") or {}, item.get("status") or {}
    # The status counts a deleted pod before the controller removes its finalizer.
    failing = [pod for pod in evicted if not pod.deleting or pod.retained]
    codes = {code for pod in failing for code in (SIGNALLED if pod.node else (0,))}
    actions = _actions(spec, codes)
    reasons = {"PodFailurePolicy"} if "FailJob" in actions else set()
    if not counted:
        return reasons
    fails_index = "FailIndex" in actions
    if "Count" in actions:
        per_index, limit = spec.get(PER_INDEX), spec.get("backoffLimit")
        if per_index is not None:
            fails_index |= any(_index_failures(pod.annotations) + spare >= per_index for pod in failing)
        uncounted = (status.get("uncountedTerminatedPods") or {}).get("failed") or ()
        failed = (status.get("failed") or 0) + len({pod.uid for pod in failing}.union(uncounted))
        if limit is not None and failed + others + spare > limit:
            reasons.add("BackoffLimitExceeded")
    return reasons | {"FailedIndexes", "MaxFailedIndexesExceeded"} if fails_index else reasons


def _actions(spec: JsonObject, exit_codes: Iterable[int]) -> set[str]:
    """Return what a Job's pod failure policy does about evicted pods that exit with these codes."""
    rules = (spec.get("podFailurePolicy") or {}).get("rules") or ()
    return {next((rule.get("action") for rule in rules if _matches(rule, code)), "Count") for code in exit_codes}


def _matches(rule: JsonObject, exit_code: int) -> bool:
    """Return whether a rule of a pod failure policy matches an evicted pod. The code is 0 if no container has run."""
    if codes := rule.get("onExitCodes"):
        is_listed = exit_code in (codes.get("values") or ())
        return bool(exit_code) and (is_listed if codes.get("operator") == "In" else not is_listed)
    return _disrupted(rule)


def _disrupted(rule: JsonObject) -> bool:
    patterns = rule.get("onPodConditions") or ()
    return any(each.get("type") == DISRUPTED and (each.get("status") or "True") == "True" for each in patterns)


def _with_places(podset: kueue.PodSet) -> kueue.PodSet:
    """Shrink a pod set to the pod count of its topology assignment, if it has a smaller, non-empty one."""
    places = podset.assignment.count if podset.assignment else 0
    return replace(podset, count=places) if 0 < places < podset.count else podset


def unfinished_pods(podset: kueue.PodSet, left: Sequence[int], by_index: bool) -> kueue.PodSet:
    """Shrink a pod set and its topology assignment to the unfinished indexes in `left`.

    Kueue gives each pod the slot of its index if all indexes have one. Otherwise it fills the domains in order.
    """
    assignment = podset.assignment
    if len(left) >= podset.count or (assignment and assignment.count < podset.count):
        return podset
    if assignment is not None:
        places = [domain.values for domain in assignment.domains for _ in range(domain.count)]
        ranks = left if by_index and all(index < len(places) for index in left) else range(len(left))
        taken = Counter(places[rank] for rank in ranks)
        assignment = replace(assignment, domains=tuple(kueue.Domain(*each) for each in taken.items()))
    unsliced = replace(podset.request, slice_level="", slice_size=0, layers=())  # slices may not divide the rest
    return replace(podset, count=len(left), assignment=assignment, request=unsliced)


def _minimum_for_others(
    namespace: str, item: JsonObject, members: Sequence[pods.Pod], objects: gang_specs.Objects
) -> int:
    """Return the gang minimum that a Job declares through another scheduler's annotation or PodGroup, or 0.

    Also return 0 if the Job has ``spec.scheduling`` or one of `OWN_SIZES`. These take precedence, because the minimum
    might not be a whole number of segments.
    """
    notes, spec = gang_specs.annotations(item), item.get("spec") or {}
    template, minimums = (
        spec.get("template") or {},
        (each.gang_minimum_of_job(notes) for each in operators.registry().schedulers),
    )
    written = next((least for least in minimums if least is not None), None)
    group = _group_of_user(namespace, template, objects) if written is None else None
    if (written is None and group is None) or spec.get("scheduling"):
        return 0
    every = (notes, gang_specs.annotations(template), *(pod.annotations for pod in members))
    if any(key in each for each in every for key in OWN_SIZES):
        return 0
    return group.least() if group else written or 0


def _group_of_user(namespace: str, template: JsonObject, objects: gang_specs.Objects) -> group_objects.PodGroup | None:
    """Return the PodGroup that a template references if a user created it with a ``minMember`` and no subgroups, else None.

    Volcano and KAI generate a PodGroup with minimum 1 for every Job, so only a PodGroup without an owner counts.
    """
    marked = {"labels": gang_specs.labels(template), "annotations": gang_specs.annotations(template)}
    pod = pods.read({"metadata": {"name": "", "namespace": namespace, **marked}, "spec": {}})
    group = batch_pod_groups.named_by(pod, objects)
    if group is None or group.item is None or group.item["metadata"].get("ownerReferences"):
        return None
    return group if group.spec.get("minMember") and not group.spec.get(group.parts_field) else None


def _granted(members: Sequence[pods.Pod], uid: str, objects: gang_specs.Objects) -> int:
    """Return how many pods of an elastic Job have quota and should start while Kueue gates the rest, or 0 if none wait.

    The remaining quota may never arrive. Once the admitted pods are bound, the gang counts as running and waits for the
    rest.
    """
    living = [pod for pod in members if not (pod.is_finished_or_abandoned or pod.deleting)]
    let_in = [pod for pod in living if well_known.KUEUE_ELASTIC_GATE not in pod.gates]
    if len(let_in) == len(living) or all(pod.node for pod in let_in):
        return 0
    count = objects.admitted_pods(living[0].namespace, uid)
    return count and max(count, len(let_in))


def _places(left: RemainingPods, objects: gang_specs.Objects) -> int:
    """Return the pod count of Kueue's topology assignment for a partly finished Job, or 0 if there is none.

    Kueue assigns domains only to full slices. The remaining pods stay gated until others finish.
    """
    living = [
        indexed.pod
        for indexed in left.indexed_pods
        if not (indexed.pod.is_finished_or_abandoned or indexed.pod.deleting)
    ]
    return kueue_domains.count_of_places(living[0], objects) if living and len(left.slots) < left.full else 0


def work(
    spec: JsonObject, status: JsonObject, members: Sequence[pods.Pod], where: str, surplus: int = 0
) -> RemainingPods:
    """Compute which pods a Job must run now, from its spec, its status and its existing pods (`members` and `surplus`).

    A succeeded pod counts as completed even before the Job's status shows it.
    """
    spec = defaulted(spec)
    parallelism = gang_specs.amount(spec["parallelism"], 1, where, "spec.parallelism")
    completions = gang_specs.amount(spec.get("completions"), 0, where, "spec.completions", gang_specs.MAX_COMPLETIONS)
    indexed = spec.get("completionMode") == "Indexed"
    full = min(parallelism, completions) if spec.get("completions") is not None else parallelism
    if ended(status):
        return RemainingPods((), (), indexed, max(parallelism, completions), full)
    slots: Sequence[int]
    if indexed:
        indexed_pods = tuple(
            gang_specs.IndexedPod(gang_specs.index(member, well_known.COMPLETION_INDEX), member) for member in members
        )
        slots = _indices(_unfinished(completions, status, indexed_pods), parallelism, indexed_pods)
    else:
        indexed_pods = tuple(gang_specs.IndexedPod(None, member) for member in members)
        slots = range(_count(spec, status, members, parallelism, completions, surplus))
    return RemainingPods(tuple(slots), indexed_pods, indexed, max(parallelism, completions), full)


def defaulted(spec: JsonObject) -> JsonObject:
    """Return a Job spec with ``parallelism`` and ``completions`` defaulted.

    Job templates in other objects lack defaults.

    If both are unset, both are 1. For an Indexed Job, ``completions`` defaults to ``parallelism``.
    """
    numbers = {field: spec.get(field) for field in ("parallelism", "completions")}
    if numbers["completions"] is None and (numbers["parallelism"] is None or spec.get("completionMode") == "Indexed"):
        numbers["completions"] = 1 if numbers["parallelism"] is None else numbers["parallelism"]
    if numbers["parallelism"] is None:
        numbers["parallelism"] = 1
    return {**spec, **numbers}


def ended(status: JsonObject) -> bool:
    """Return whether a Job's conditions show that it has completed or failed, or is about to."""
    return failed(status) or _holds(status, ("Complete", "SuccessCriteriaMet"))


def failed(status: JsonObject) -> bool:
    """Return whether a Job has failed as a whole."""
    return _holds(status, ("Failed", "FailureTarget"))


def _holds(status: JsonObject, wanted: Sequence[str]) -> bool:
    return any(
        condition.get("type") in wanted and condition.get("status") == "True"
        for condition in status.get("conditions") or ()
    )


def intervals(text: str) -> Iterator[range]:
    """Parse an index list from a Job's status, such as ``1,3-5``, into ranges."""
    for part in filter(None, text.split(",")):
        first, _, last = part.partition("-")
        yield range(int(first), int(last or first) + 1)


def _unfinished(completions: int, status: JsonObject, indexed_pods: Sequence[gang_specs.IndexedPod]) -> list[range]:
    """Return a Job's unfinished completion indexes as ascending ranges, since there may be billions.

    A Job that is scaled down forgets the indexes above its completions. If it grows again, they get new pods in
    addition to the succeeded ones.
    """
    living = {
        indexed.index for indexed in indexed_pods if not (indexed.pod.is_finished_or_abandoned or indexed.pod.deleting)
    }
    succeeded = {indexed.index for indexed in indexed_pods if gang_specs.has_succeeded(indexed.pod)} - living
    done = [range(index, index + 1) for index in succeeded if index is not None]
    for field in ("completedIndexes", "failedIndexes"):
        done += intervals(status.get(field) or "")
    left, first = [], 0
    for interval in sorted(done, key=lambda interval: interval.start):
        left.append(range(first, min(interval.start, completions)))
        first = max(first, interval.stop)
    return [interval for interval in (*left, range(first, completions)) if interval]


def _indices(left: Sequence[range], limit: int, indexed_pods: Sequence[gang_specs.IndexedPod]) -> list[int]:
    """Return the indexes that should run now: those with a pod, then the lowest others up to `limit`, as in the Job controller.

    Bound pods are included even beyond the limit, because the controller has not yet chosen which to delete.
    """
    starts = [interval.start for interval in left]
    indices = (
        indexed.index
        for indexed in indexed_pods
        if indexed.index is not None and not indexed.pod.is_finished_or_abandoned
    )
    there = {index for index in indices if left and index in left[bisect.bisect(starts, index) - 1]}
    stay = there & {indexed.index for indexed in indexed_pods if _stays(indexed.pod)}
    others = (index for interval in left for index in interval if index not in there)
    ordered = itertools.chain(stay, sorted(there - stay), others)
    return sorted(itertools.islice(ordered, max(limit, len(stay))))


def _stays(pod: pods.Pod) -> bool:
    """Return whether a pod is bound and is neither finished nor terminating."""
    return bool(pod.node) and not (pod.is_finished_or_abandoned or pod.deleting)


def _count(
    spec: JsonObject, status: JsonObject, members: Sequence[pods.Pod], parallelism: int, completions: int, surplus: int
) -> int:
    """Return how many pods a non-indexed Job should run now. Bound pods beyond the limit count until they are deleted."""
    succeeded = max(int(status.get("succeeded") or 0), sum(map(gang_specs.has_succeeded, members)))
    if succeeded and spec.get("completions") is None:
        return surplus + sum(
            not member.is_finished_or_abandoned for member in members
        )  # a work queue that is nearly empty
    wanted = parallelism if spec.get("completions") is None else min(parallelism, completions - succeeded)
    return max(0, wanted, sum(map(_stays, members)))
