"""Treats a JobSet as one gang, or as a sequence of gangs ("stages") if its pods are created in steps.

A later stage's pods do not exist until the earlier stage runs, so a single gang would wait forever. A separate stage is
formed by each distinct ``dependsOn``, by each replicated job under ``startupPolicy: InOrder``, and by each Job's
follower pods under ``exclusive-topology``, which JobSet's webhook admits only after their leader is bound. The first
stage has the JobSet's gang name. Later stages append their first replicated job's name, and follower stages also append
the Job index.

Stages that do not wait for each other to complete run at the same time, and share a plan (see `concurrent_stages`).
"""

import itertools
from collections import Counter
from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from scheduler.common import bad_input
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import annotations, gangs
from scheduler.core.model.eviction_risks import Risk
from scheduler.inputs.objects import job_suspensions, kueue, pods
from scheduler.inputs.workloads import (
    concurrent_stages,
    gang_specs,
    identities,
    independent_pods,
    interfaces,
    launch_commands,
    observed_gangs,
    ranks,
    watched_kinds,
    well_known,
)
from scheduler.inputs.workloads.operators import jobs

KIND = "JobSet"
API = "jobset.x-k8s.io/v1alpha2"

# Labels on a JobSet's Jobs and pods.
NAME = "jobset.sigs.k8s.io/jobset-name"
UID = "jobset.sigs.k8s.io/jobset-uid"
REPLICATED_JOB = "jobset.sigs.k8s.io/replicatedjob-name"
JOB_INDEX = "jobset.sigs.k8s.io/job-index"
JOB_KEY = "jobset.sigs.k8s.io/job-key"
ATTEMPT = "jobset.sigs.k8s.io/restart-attempt"
JOB_ATTEMPT = "jobset.sigs.k8s.io/job-restart-attempt"

# Annotations.
EXCLUSIVE = "alpha.jobset.sigs.k8s.io/exclusive-topology"
NODE_SELECTOR = "alpha.jobset.sigs.k8s.io/node-selector"

SCALED = ("parallelism", "completions")
"""Fields in which a Job may come to differ from its template."""


@dataclass(frozen=True, slots=True)
class _Replicated:
    """One replicated job of a JobSet: its role, its startup stage, its exclusive topology key and the indexes per Job."""

    part: gang_specs.RoleSpec
    stage: tuple[str, ...]
    exclusive: str
    stride: int


class JobSet(interfaces.WorkloadOperator):
    """The operator that treats a JobSet as one gang, or as one gang per startup stage."""

    kind, prefix = KIND, "jobset"
    watches = (
        watched_kinds.WatchedKind(
            "jobset.x-k8s.io",
            "jobsets",
            ("v1alpha2",),
            "Each is a gang.",
            KIND,
            failure=watched_kinds.Failure(state_field="terminalState"),
            suspends=True,
        ),
    )
    kueue_kinds = (KIND, "TrainJob")  # a TrainJob creates a JobSet with the same name and suspension state
    is_job = starts_roles_whole = has_role_minimums = recreates_controllers = True
    grouping_keys = (NAME,)
    exclusive_labels = {JOB_KEY: (EXCLUSIVE, KIND, jobs.KIND)}
    failure_events = "FailedCreate or JobCreationFailed"
    spec_types = {
        "JobSetSpec": "activeDeadlineSeconds coordinator failurePolicy managedBy network replicatedJobs:ReplicatedJob "
        "startupPolicy successPolicy suspend ttlSecondsAfterFinished volumeClaimPolicies",
        "ReplicatedJob": "dependsOn groupName name replicas template:Job",
    }

    def owner_name_of_pod(self, pod: pods.Pod) -> str:
        return pod.labels.get(NAME, "")

    def owner_uid_from_labels(self, labels: Mapping[str, str]) -> str:
        return labels.get(UID, "")

    def first_stage_identity(self, identity: observed_gangs.Identity) -> observed_gangs.Identity:
        return self.gang_identity_of_owner(identity.namespace, identity.owner)

    def build_gang_specs(
        self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: gang_specs.Objects
    ) -> tuple[gang_specs.GangSpec, ...]:
        """Describe the gang of each of a JobSet's startup stages, in order."""
        namespace, name = identity.namespace, identity.owner
        item = gang_specs.required(objects, KIND, namespace, name)
        where = f"JobSet {namespace}/{name}"
        owner = gang_specs.owner_of(item, API, KIND)
        if (item.get("status") or {}).get("terminalState"):
            return (gang_specs.GangSpec(identity, owner, where, (), item),)
        suspended = job_suspensions.is_suspended(item)
        current = _current(members, item["metadata"].get("uid", ""))
        stages: dict[tuple[str, ...], list[_Replicated]] = {}
        for job in _replicated(item, where, current, objects):
            stages.setdefault(job.stage, []).append(job)
        total = sum(job.part.full for stage in stages.values() for job in stage)
        base = gang_specs.GangSpec(
            identity,
            owner,
            where,
            (),
            item,
            suspended=suspended,
            in_all_stages=total,
            cohesion=_cohesion(item, objects),
            first_pod_leads=any(
                launch_commands.meets_at_first_pod(_job_spec(job).get("template") or {})
                for job in item["spec"].get("replicatedJobs") or ()
            ),
        )
        gang_stages: list[gang_specs.GangSpec] = []
        for count, stage in enumerate(stages.values()):
            mine = identities.staged(identity, stage[0].part.role) if count else identity
            whole = replace(base, identity=mine, parts=_with_minimums(item, where, stage))
            gang_stages += _led(identity, whole, stage) if any(job.exclusive for job in stage) else [whole]
        if len(stages) < 2:
            return tuple(gang_stages)
        exclusive = {job.part.role for stage in stages.values() for job in stage if job.exclusive}
        groups = _concurrent(item["spec"], gang_stages, exclusive)
        joined = {stage.identity: stage for group in groups for stage in concurrent_stages.joined(group)}
        return tuple(joined.get(stage.identity, stage) for stage in gang_stages)

    def stages_waiting_for_first(self, stages: Sequence[gang_specs.GangSpec]) -> list[observed_gangs.Identity]:
        return concurrent_stages.blocked(stages)

    def templates_reservable_in_advance(self, item: JsonObject) -> Iterator[JsonObject]:
        spec = item.get("spec") or {}
        later = (job for job in spec.get("replicatedJobs") or () if job.get("dependsOn") or _is_in_order(spec))
        return (_job_spec(job).get("template") or {} for job in later)

    def find_follower_gang(self, leader: observed_gangs.Identity, role: str, index: int) -> observed_gangs.Identity:
        return identities.staged(self.first_stage_identity(leader), f"{role}.{index}")

    def placeholder_workload_and_job_labels(
        self, identity: observed_gangs.Identity, part: gang_specs.RoleSpec
    ) -> tuple[str, str]:
        return identity.owner, f"{identity.owner}-{part.role}-0" if part.slice_size == part.full else ""

    def find_eviction_risks(
        self, item: JsonObject, members: Sequence[pods.Pod], objects: gang_specs.Objects
    ) -> Iterator[Risk]:
        is_counted, can_crash = not objects.may_suspend(), _has_concurrent_stages(item)
        for role in _evictable_jobs(item):
            spec = _indexed_by_default(role)
            if jobs.is_work_queue(spec):
                yield Risk.WORK_QUEUE
            job = {"spec": spec, "status": _status_with_most_failures(item, role, objects) if is_counted else {}}
            if not _restarts_after(item, role, reasons := jobs.predict_failure_reasons(job, members, is_counted)):
                yield jobs.risk_of(reasons)
            elif can_crash and not _restarts_after(item, role, jobs.predict_crash_reasons(job)):
                yield Risk.STAGES

    def has_deadline(self, item: JsonObject) -> bool:
        of_jobs = (_job_spec(role).get("activeDeadlineSeconds") for role in _evictable_jobs(item))
        return super().has_deadline(item) or any(of_jobs)

    def is_evicted_whole(self, item: JsonObject) -> bool:
        roles = _replicated_jobs(item)
        is_exclusive = any(EXCLUSIVE in gang_specs.annotations(each) for each in (item, *map(_job_template, roles)))
        in_waves = any(independent_pods.runs_in_waves(_indexed_by_default(role)) for role in roles)
        return not (is_exclusive or in_waves or _has_concurrent_stages(item))

    def restarts_failed_job(
        self,
        identity: observed_gangs.Identity,
        objects: gang_specs.Objects,
        evicted: Sequence[pods.Pod] = (),
        spare: int = 0,
    ) -> bool:
        job = objects.get(jobs.KIND, identity.namespace, evicted[0].owner.name) if evicted else None
        role = evicted[0].labels.get(REPLICATED_JOB, "") if evicted else ""
        reasons = jobs.failure_reasons(job or {}, evicted, spare, not objects.may_suspend()) or {""}
        return _is_certain_to_restart(self.object_with_gang_settings(identity, objects), role, reasons, spare)

    def should_gate_pod_without_claims(
        self, identity: observed_gangs.Identity, pod: pods.Pod, claimed: Container[str], objects: gang_specs.Objects
    ) -> bool:
        spec = self.object_with_gang_settings(identity, objects).get("spec") or {}
        replicated = spec.get("replicatedJobs") or ()
        staged = _is_in_order(spec) or EXCLUSIVE in pod.annotations or any(job.get("dependsOn") for job in replicated)
        templates = (_job_spec(job).get("template") or {} for job in replicated)
        return not staged and any(gang_specs.gets_claims(template, claimed) for template in templates)

    def pod_sets_without_finished_pods(
        self, identity: observed_gangs.Identity, admitted: tuple[kueue.PodSet, ...], objects: gang_specs.Objects
    ) -> tuple[kueue.PodSet, ...]:
        """Remove finished pods from a readmitted JobSet's pod sets.

        Kueue counts succeeded pods, and assigns domains to them, until their whole Job has succeeded.
        """
        stages = self.build_gang_specs(identity, (), objects)
        return tuple(_of_replicated_job(podset, stages) for podset in admitted)

    def describe_owner_completion(
        self, identity: observed_gangs.Identity, item: JsonObject, objects: gang_specs.Objects
    ) -> str:
        status = item.get("status") or {}
        if status.get("terminalState") or jobs.ended(status):
            return f"{identity.where} has ended"
        return (
            f"a Job of {identity.where} has failed, and no restart is left" if _fails(identity, item, objects) else ""
        )

    def would_recreate_missing_pods(self, stage: observed_gangs.Identity, objects: gang_specs.Objects) -> bool:
        """Return whether the JobSet would recreate a startup stage's pods: it has unfinished pods and no unmet dependency.

        A success policy can end a Job before all its pods succeed. After a restart, the earlier stages run again first.
        """
        if not super().would_recreate_missing_pods(stage, objects):
            return False
        first = self.first_stage_identity(stage)
        try:
            stages = self.build_gang_specs(first, objects.members(first), objects)
        except ValueError:
            return True
        not_yet_created = jobs_awaiting_dependencies(stages, objects)
        return any(
            part.slots and part.role not in not_yet_created
            for each in stages
            if each.identity == stage
            for part in each.parts
        )

    def describe_pod_creation_obstacle(self, identity: observed_gangs.Identity, objects: gang_specs.Objects) -> str:
        """Return a message if a child Job is suspended while the JobSet is not, else ""."""
        item = self.object_with_gang_settings(identity, objects)
        own = () if (item.get("spec") or {}).get("suspend") else _jobs(identity, item, objects)
        suspended = (name for name, job in own if (job.get("spec") or {}).get("suspend"))
        return next((f"its Job {name} is suspended, and creates no pods" for name in suspended), "")

    def pods_blocking_restart(self, identity: observed_gangs.Identity, objects: gang_specs.Objects) -> list[pods.Pod]:
        item = self.find_owner_object(identity, objects)
        return (
            former(objects.members(self.first_stage_identity(identity)), item["metadata"].get("uid", ""))
            if item
            else []
        )

    def explain_missing_followers(
        self, stage: observed_gangs.Identity, follower: pods.Pod, objects: gang_specs.Objects
    ) -> str:
        first, item = self.first_stage_identity(stage), self.find_owner_object(stage, objects)
        failed = failed_leaders(item, objects.members(first), follower) if item and first != stage else []
        rule = "JobSet 0.12 refuses new pods of a Job that has two leaders"
        return f"; if no pod is created, delete the failed leader {failed[0].name}: {rule}" if failed else ""


def _is_certain_to_restart(item: JsonObject, role: str, reasons: set[str], spare: int) -> bool:
    """Return whether a JobSet restarts, with `spare` restarts left, if a Job of `role` fails for one of the `reasons`."""
    status, policy = item.get("status") or {}, (item.get("spec") or {}).get("failurePolicy") or {}
    actions = {action for reason in reasons for action in _failure_actions(policy, role, reason)}
    by_job = (each.get("jobRestartsCountTowardsMax") or () for each in status.get("replicatedJobsStatus") or ())
    used = status.get("restartsCountTowardsMax", 0) + sum(count for counts in by_job for count in counts)
    every_job = sum(each.get("replicas", 1) for each in _replicated_jobs(item))
    costs, left = {"RestartJobSet": 1, "RestartJob": every_job}, policy.get("maxRestarts", 0) - used - spare
    return "FailJobSet" not in actions and all(costs[action] <= left for action in actions & costs.keys())


def _restarts_after(item: JsonObject, role: JsonObject, reasons: set[str]) -> bool:
    return not reasons or _is_certain_to_restart(item, role.get("name", ""), reasons, spare=1)


def _status_with_most_failures(item: JsonObject, role: JsonObject, objects: gang_specs.Objects) -> JsonObject:
    namespace, prefix = item["metadata"].get("namespace", ""), f"{item['metadata'].get('name')}-{role.get('name')}"
    made = (objects.get(jobs.KIND, namespace, f"{prefix}-{index}") for index in range(role.get("replicas", 1)))
    statuses = (job.get("status") or {} for job in itertools.takewhile(bool, made) if job)
    return max(statuses, key=lambda status: status.get("failed") or 0, default={})


def _has_concurrent_stages(item: JsonObject) -> bool:
    """Return whether pods with devices start while others with devices run. Each stage is evicted separately."""
    beside: dict[str, bool] = {}
    previous: list[JsonObject] = []
    for role in _replicated_jobs(item):  # each depends only on earlier ones
        awaited = previous if _is_in_order(item["spec"]) else role.get("dependsOn") or ()
        follows = any(on.get("status") != "Complete" and beside.get(on.get("name", "")) for on in awaited)
        if follows and _has_devices(role):
            return True
        beside[role.get("name", "")], previous = follows or _has_devices(role), [role]
    return False


def _replicated_jobs(item: JsonObject) -> Sequence[JsonObject]:
    return (item.get("spec") or {}).get("replicatedJobs") or ()


def _evictable_jobs(item: JsonObject) -> list[JsonObject]:
    """Return the replicated jobs, except those without devices that complete before others start, like a download."""
    roles = _replicated_jobs(item)
    earlier = {on.get("name") for role in roles for on in role.get("dependsOn") or () if on.get("status") == "Complete"}
    return [role for role in roles if role.get("name") not in earlier or _has_devices(role)]


def _has_devices(replicated: JsonObject) -> bool:
    return gang_specs.has_devices(_job_spec(replicated).get("template") or {})


def _job_template(replicated: JsonObject) -> JsonObject:
    return replicated.get("template") or {}


def _indexed_by_default(replicated: JsonObject) -> JsonObject:
    """Return the spec of a replicated job's Jobs. They are Indexed, so a missing `completions` is no work queue."""
    return {"completionMode": "Indexed", **_job_spec(replicated)}


def _cohesion(item: JsonObject, objects: gang_specs.Objects) -> gang_specs.Cohesion:
    replicated = item["spec"].get("replicatedJobs") or ()
    templates = [{**(job.get("template") or {}), "spec": _job_spec(job)} for job in replicated]
    return jobs.cohesion(templates, objects, gang_specs.annotations(item))


def _is_in_order(spec: JsonObject) -> bool:
    return (spec.get("startupPolicy") or {}).get("startupPolicyOrder") == "InOrder"


def _job_spec(replicated: JsonObject) -> JsonObject:
    return (replicated.get("template") or {}).get("spec") or {}


def _of_replicated_job(podset: kueue.PodSet, stages: Sequence[gang_specs.GangSpec]) -> kueue.PodSet:
    """Return the pod set of a replicated job without its finished pods."""
    parts = [part for stage in stages for part in stage.parts if part.role == podset.name]
    if not parts:
        return podset
    job = next(job for job in stages[0].item["spec"]["replicatedJobs"] if job["name"] == podset.name)
    by_index = parts[0].span == podset.count and _job_spec(job).get("completionMode") == "Indexed"
    return jobs.unfinished_pods(podset, sorted(slot for part in parts for slot in part.slots), by_index)


def _jobs(
    identity: observed_gangs.Identity, item: JsonObject, objects: gang_specs.Objects
) -> Iterator[tuple[str, JsonObject]]:
    """Yield (name, Job) for a JobSet's child Jobs, stopping in each replicated job at the first missing index."""
    for role in (item.get("spec") or {}).get("replicatedJobs") or ():
        for name in (f"{identity.owner}-{role.get('name')}-{index}" for index in range(role.get("replicas", 1))):
            if (job := objects.get(jobs.KIND, identity.namespace, name)) is None:
                break
            yield name, job


def _fails(identity: observed_gangs.Identity, item: JsonObject, objects: gang_specs.Objects) -> bool:
    """Return whether a JobSet is certain to fail, because a child Job failed and no restart is left.

    Its status shows this only after the failed Job's last pod has terminated. With failure policy rules, restarts may
    be unlimited, so the result is false.
    """
    policy, status = (item.get("spec") or {}).get("failurePolicy") or {}, item.get("status") or {}
    if policy.get("rules") or status.get("restartsCountTowardsMax", 0) < policy.get("maxRestarts", 0):
        return False
    attempt, uid = str(status.get("restarts", 0)), item["metadata"].get("uid", "")
    return any(
        pods.controller(job["metadata"]).uid == uid and gang_specs.labels(job).get(ATTEMPT) == attempt
        for _, job in _jobs(identity, item, objects)
        if jobs.failed(job.get("status") or {})
    )


def _with_minimums(item: JsonObject, where: str, stage: Sequence[_Replicated]) -> tuple[gang_specs.RoleSpec, ...]:
    """Return a startup stage's roles with the min-member annotations of their templates applied, if several roles have devices.

    A template that repeats the JobSet's minimum gets no per-role minimum. Neither does a stage with exclusive topology.
    """
    parts = tuple(job.part for job in stage)
    if sum(part.claims for part in parts) < 2 or any(job.exclusive for job in stage):
        return parts
    whole = annotations.parse_and_validate(gang_specs.annotations(item), where, includes_owner=False).min_member
    own = [
        annotations.parse_and_validate(part.annotations, part.where, includes_owner=False).min_member for part in parts
    ]
    return tuple(
        replace(part, least=min(least, len(part.slots))) if least and least != whole else part
        for part, least in zip(parts, own, strict=True)
    )


def jobs_awaiting_dependencies(stages: Sequence[gang_specs.GangSpec], objects: gang_specs.Objects) -> set[str]:
    """Return the names of the replicated jobs whose Jobs will not be created until a dependency completes."""
    first = stages[0]
    unfinished = {part.role for stage in stages for part in stage.parts if part.slots}
    blocked: set[str] = set()
    for job in first.item["spec"].get("replicatedJobs") or ():  # each depends only on earlier ones
        awaited = (
            on["name"] in (unfinished if on.get("status") == "Complete" else blocked)
            for on in job.get("dependsOn") or ()
        )
        made = objects.get(jobs.KIND, first.identity.namespace, f"{first.identity.owner}-{job['name']}-0")
        if any(awaited) and (made is None or "deletionTimestamp" in made["metadata"]):
            blocked.add(job["name"])
    return blocked


def _concurrent(
    spec: JsonObject, stages: Sequence[gang_specs.GangSpec], exclusive: set[str]
) -> list[list[gang_specs.GangSpec]]:
    """Group the unfinished stages with devices that run together, because they await the same devices to be freed.

    Stages with an `exclusive` replicated job are left out, since each of its Jobs is planned in a domain of its own.
    """
    with_devices = {part.role for stage in stages for part in stage.parts if part.claims}
    awaited: dict[str, frozenset[str]] = {}
    for job in spec["replicatedJobs"]:  # each depends only on earlier ones
        depends = job.get("dependsOn") or ()
        complete = frozenset(on["name"] for on in depends if on.get("status") == "Complete") & with_devices
        awaited[job["name"]] = complete.union(*(awaited.get(on["name"], ()) for on in depends))
    groups: dict[frozenset[str], list[gang_specs.GangSpec]] = {}
    for stage in stages:
        unfinished = any(part.slots and part.claims for part in stage.parts)
        if unfinished and exclusive.isdisjoint(part.role for part in stage.parts):
            groups.setdefault(awaited[stage.parts[0].role], []).append(stage)
    return list(groups.values())


def former(members: Sequence[pods.Pod], uid: str) -> list[pods.Pod]:
    """Return the pods of a JobSet's earlier restart attempts that are unfinished or still terminating.

    They block the restart, because the JobSet deletes their Jobs in the foreground and the new Jobs need the same
    names.
    """
    current = {pod.uid for pod in _current(members, uid)}
    own = (pod for pod in members if pod.labels.get(UID, uid) == uid)
    return [pod for pod in own if pod.uid not in current and (pod.deleting or not pod.finished)]


def failed_leaders(item: JsonObject, members: Sequence[pods.Pod], follower: pods.Pod) -> list[pods.Pod]:
    """Return the failed leader pods of a follower's Job that still exist next to their replacement, under exclusive topology.

    The webhook of JobSet 0.12 rejects followers unless exactly one leader exists that is not being deleted.
    """
    role = follower.labels.get(REPLICATED_JOB)
    templates = (job.get("template") or {} for job in item["spec"].get("replicatedJobs") or () if job["name"] == role)
    if not any(EXCLUSIVE in gang_specs.annotations(each) for each in (item, *templates)):
        return []
    own = (pod for pod in members if _job(pod) == _job(follower) and not pod.deleting)
    leaders = [pod for pod in own if {**pod.labels, **pod.annotations}.get(well_known.COMPLETION_INDEX) == "0"]
    return [pod for pod in leaders if pod.phase == "Failed"] if len(leaders) > 1 else []


def _current(members: Sequence[pods.Pod], uid: str) -> list[pods.Pod]:
    """Return the pods that belong to the latest restart attempt of this JobSet and of their own Job.

    The attempt is read from the pods. The JobSet's status may be older or newer than the cached pods, and an in-place
    restart increments it without creating pods.
    """
    mine = [(member, _attempt(member)) for member in members if member.labels.get(UID, uid) == uid]
    newest = max((attempt for _, (attempt, _) in mine), default=0)
    attempts: dict[tuple[str | None, ...], tuple[int, int]] = {}
    for member, attempt in mine:
        attempts[_job(member)] = max(attempts.get(_job(member), (newest, 0)), attempt)
    return [member for member, attempt in mine if attempt == attempts[_job(member)]]


def _job(pod: pods.Pod) -> tuple[str | None, ...]:
    return pod.labels.get(REPLICATED_JOB), pod.labels.get(JOB_INDEX)


def _attempt(pod: pods.Pod) -> tuple[int, int]:
    return gang_specs.index(pod, ATTEMPT) or 0, gang_specs.index(pod, JOB_ATTEMPT) or 0


def _replicated(
    item: JsonObject, where: str, members: Sequence[pods.Pod], objects: gang_specs.Objects
) -> Iterator[_Replicated]:
    spec = item["spec"]
    in_order = _is_in_order(spec)
    for job in spec.get("replicatedJobs") or ():
        part, stride = _part(item, job, f"{where}, replicatedJob {job['name']}", members, objects)
        depends = sorted(f"{on['name']} {on.get('status', '')}" for on in job.get("dependsOn") or ())
        stage = (job["name"],) if in_order else tuple(depends)
        yield _Replicated(part, stage, _exclusive(item, job, where), stride)


def _part(
    item: JsonObject, job: JsonObject, where: str, members: Sequence[pods.Pod], objects: gang_specs.Objects
) -> tuple[gang_specs.RoleSpec, int]:
    """Build the role of a replicated job, and return it with its stride, the number of indexes per Job.

    A pod's index in the role is ``job index * stride + completion index``. `members` are the pods of all replicated
    jobs.
    """
    metadata, spec = item["metadata"], _job_spec(job)
    replicas = gang_specs.amount(job.get("replicas"), 1, where, "replicas")
    empty = jobs.work(spec, {}, (), where)
    gang_specs.amount(replicas * empty.full, 0, where, "replicas times parallelism")
    pods_by_job: dict[int | None, list[pods.Pod]] = {}
    for pod in members:
        if pod.labels.get(REPLICATED_JOB) == job["name"]:
            pods_by_job.setdefault(gang_specs.index(pod, JOB_INDEX), []).append(pod)
    each_job = []
    for number in range(replicas):
        mine = pods_by_job.get(number, ())
        named = objects.get(jobs.KIND, metadata.get("namespace", ""), f"{metadata['name']}-{job['name']}-{number}")
        made = _of_attempt(named, members, metadata)
        scaled = {field: value for field, value in (made.get("spec") or {}).items() if field in SCALED}
        each_job.append(jobs.work({**spec, **scaled}, made.get("status") or {}, mine, where))
    stride = max(max(left.stride, len(left.slots)) for left in (empty, *each_job))
    slots = [number * stride + slot for number, left in enumerate(each_job) for slot in left.slots]
    indexed_pods = [indexed for number, left in enumerate(each_job) for indexed in _indexed_pods(left, number * stride)]
    part = gang_specs.RoleSpec(
        role=job["name"],
        where=f"{where}, template.spec.template",
        slots=tuple(slots),
        indexed_pods=tuple(indexed_pods),
        full=replicas * empty.full,
        numbers=tuple(slots),
        span=replicas * stride,
        template=objects.after_admission(metadata.get("namespace", ""), spec.get("template") or {}),
        segment=_own_level(spec, where, empty.full),
        slice_size=empty.full,
    )
    template = {**_job_template(job), "spec": _indexed_by_default(job)}
    if independent_pods.start_alone(template, gang_specs.annotations(item)) and not _exclusive(item, job, where):
        part = replace(part, least=min(1, len(slots)))
    elif replicas == 1 and (least := jobs.elastic_minimum(template, gang_specs.annotations(item))):
        part = part if _exclusive(item, job, where) else replace(part, least=min(least, len(slots)))
    return part, stride


def _own_level(spec: JsonObject, where: str, size: int) -> gangs.Segment | None:
    """Return a constraint that keeps each Job's pods in one domain if its ``scheduling`` (Kubernetes 1.37) sets a topology."""
    level = gang_specs.topology(spec.get("scheduling") or {}, where)
    return gangs.Segment(size, level) if level and size else None


def _of_attempt(made: JsonObject | None, members: Sequence[pods.Pod], metadata: JsonObject) -> JsonObject:
    """Return the Job if it belongs to this JobSet and to the same restart attempt as the pods, else {}.

    A failed Job also gives {}, because the JobSet will recreate it. Its pods then count as missing, so the remaining
    Jobs do not form a gang without them.
    """
    if made is None or pods.controller(made["metadata"]).uid != metadata.get("uid", ""):
        return {}
    if members and gang_specs.labels(made).get(ATTEMPT) != members[0].labels.get(ATTEMPT):
        return {}
    return {} if jobs.failed(made.get("status") or {}) else made


def _indexed_pods(left: jobs.RemainingPods, first: int) -> Iterator[gang_specs.IndexedPod]:
    """Yield a Job's pods with their indexes offset by `first`.

    Pods of a non-indexed Job may take any index in its range.

    A pod beyond the completions of a scaled-down Job gets no index, because it would collide with the next Job.
    """
    for indexed in left.indexed_pods:
        if left.indexed:
            yield replace(
                indexed, index=None if indexed.index is None or indexed.index >= left.stride else first + indexed.index
            )
        else:
            yield replace(indexed, among=range(first, first + max(left.stride, len(left.slots))))


def _exclusive(item: JsonObject, job: JsonObject, where: str) -> str:
    """Return a replicated job's exclusive-topology key, or "". Raise `BadInput` if it uses the node-selector strategy."""
    notes = {**gang_specs.annotations(item), **gang_specs.annotations(job.get("template") or {})}
    if EXCLUSIVE in notes and NODE_SELECTOR in notes:
        raise bad_input.BadInput(
            "binds Jobs to nodes that were labelled beforehand, which leaves Muster nothing to place",
            file=where,
            field=f"metadata.annotations[{NODE_SELECTOR}]",
            remedy="remove the annotation",
        )
    return notes.get(EXCLUSIVE, "")


def _led(
    identity: observed_gangs.Identity, whole: gang_specs.GangSpec, stage: Sequence[_Replicated]
) -> Iterator[gang_specs.GangSpec]:
    """Split Jobs with exclusive topology into one gang of their leader pods, and one gang per Job for the other pods.

    Each leader gets its own domain.
    """
    level = next(job.exclusive for job in stage if job.exclusive)
    priority = max((indexed.pod.priority for job in stage for indexed in job.part.indexed_pods), default=0)
    yield replace(
        whole,
        parts=tuple(_leaders(job) if job.exclusive else job.part for job in stage),
        apart=gangs.Apart(level, f"JobSets of priority {priority}"),
    )
    for job in stage:
        if job.exclusive:
            yield from _followers(identity, whole, job, stage)


def _leaders(job: _Replicated) -> gang_specs.RoleSpec:
    slots = tuple(slot for slot in job.part.slots if slot % job.stride == 0)
    indexed_pods = tuple(
        indexed for indexed in job.part.indexed_pods if indexed.index is not None and indexed.index % job.stride == 0
    )
    sizes = Counter(slot - slot % job.stride for slot in job.part.slots)
    size = max((sizes[slot] for slot in slots), default=0)
    return replace(
        job.part,
        slots=slots,
        indexed_pods=indexed_pods,
        full=len(slots),
        numbers=slots,
        spread=gangs.Spread(job.exclusive, 1),
        followers=gangs.Followers(job.exclusive, size - 1) if size > 1 else None,
        slice_size=0,
        segment=None,
    )


def _followers(
    identity: observed_gangs.Identity, whole: gang_specs.GangSpec, job: _Replicated, stage: Sequence[_Replicated]
) -> Iterator[gang_specs.GangSpec]:
    """Yield a gang for each Job's non-leader pods, constrained to the domain of the Job's leader.

    If the leader has finished, only the node selector from JobSet's webhook constrains them.
    """
    part, stride = job.part, job.stride
    before = sum(other.part.span for other in stage[: stage.index(job)] if other.part.claims)
    for number in sorted({slot // stride for slot in part.slots if slot % stride}):
        first = number * stride
        indexed_pods = tuple(
            indexed
            for indexed in part.indexed_pods
            if indexed.index is not None and first < indexed.index < first + stride
        )
        slots = tuple(slot for slot in part.slots if first < slot < first + stride)
        near = observed_gangs.AssignedDomain(
            part.role, job.exclusive, node=ranks.node_of_leader(part.indexed_pods, first)
        )
        mine = identities.staged(identity, f"{part.role}.{number}")
        numbers = tuple(before + slot for slot in slots)  # they share one rank sequence with the leaders
        followers = replace(part, slots=slots, indexed_pods=indexed_pods, full=len(slots), numbers=numbers)
        yield replace(
            whole,
            identity=mine,
            ranked_with=whole.identity.name,
            parts=(replace(followers, slice_size=0, segment=None),),
            within=(near,) if first in part.slots else (),
        )


def _failure_actions(policy: JsonObject, role: str, reason: str) -> Iterator[str]:
    """Yield the actions that a failure policy may take for a failed Job. An unknown `role` or `reason` is empty."""
    for rule in policy.get("rules") or ():
        filters = ((role, rule.get("targetReplicatedJobs")), (reason, rule.get("onJobFailureReasons")))
        if all(value in listed for value, listed in filters if value and listed):
            yield rule.get("action", "")
            if all(value for value, listed in filters if listed) and not rule.get("onJobFailureMessagePatterns"):
                return
    yield "RestartJobSet"
