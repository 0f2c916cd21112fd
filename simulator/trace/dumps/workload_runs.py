"""Derives what ran from the objects of one workload: exactly from its pods, and as an estimate from their owners."""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from scheduler.core.model import gangs, names
from scheduler.inputs.workloads import independent_pods
from simulator.trace import backlogs, caveats, jobs
from simulator.trace.dumps import gpu_requests, object_groups, pod_runs, times
from simulator.trace.dumps.times import Item
from simulator.trace.formats import job_lists

QUEUE_LABEL = "kueue.x-k8s.io/queue-name"

QUEUE_GATES = ("kueue.x-k8s.io/", names.GATE)
"""A pod behind these scheduling gates waits for capacity. Any other gate is a hold."""

WITHOUT_PODS = "had no pods in the dump, so the run time is an estimate that may include Pending time; add the pods"
EVICTED = "ran before an eviction by Kueue, estimated as one more job from the admitted time"
LOST_PODS = "had more pods than the dump has, whose GPU time is missing"
IDLE_PODS = "had pods without any run time, which are left out"
SHARED = "shared a ResourceClaim with other pods; its GPUs count once"
UNEVEN = "had pods that held GPUs at different times, replayed as gangs with the same GPU-hours"


@dataclass(frozen=True, slots=True)
class Workload:
    """One run of a workload: its pods by role, and its times in seconds since 1970.

    `eligible_s` is 0 if nothing held it back, `expected_s` if it declared no run time. A workload that never started
    has `waited_s` instead of a start and an end.
    """

    name: str
    tenant: str
    roles: tuple[gangs.Role, ...]
    submit_s: float
    start_s: float
    end_s: float
    priority: int = 0
    eligible_s: float = 0.0
    expected_s: float = 0.0
    waited_s: float | None = None
    template: str = ""


class Reader:
    """Reads the workloads among some Pods, Jobs, JobSets and Kueue Workloads, and collects `caveats` about them."""

    def __init__(self, items: Sequence[Item], requested: gpu_requests.GpuRequests, dumped_s: float) -> None:
        self.caveats = caveats.Caveats("workload")
        self._items, self._requested = items, requested
        self._now = max(max(dumped_s, times.created(item), *times.span(item)) for item in items)
        self._shared = _shared_claims([item for item in items if item["kind"] == "Pod"], self._now)

    def workloads(self) -> Iterator[Workload]:
        for group in object_groups.groups(self._items):
            found: list[str] = []
            yield from self._of_group(group, found)
            self.caveats.add(f"{object_groups.key(group.top)[0]}/{group.name}", *found)

    def _of_group(self, group: object_groups.Group, found: list[str]) -> list[Workload]:
        base = _described(group)
        requested = [run for pod in group.pods for run in self._of_pod(pod, found)]
        runs = [run for run in requested if 0 < run.start_s < run.end_s]
        pending = [run for pod in filter(_is_pending, group.pods) for run in self._of_pod(pod, found)]
        if requested or SHARED in found:
            made = self._of_runs(group, base, runs, found)
            found += [IDLE_PODS] * (0 < len(runs) < len(requested) - len(pending))
        else:
            made = self._of_owners(group, base, found)
        ran = [each for each in made if 0 < each.start_s < each.end_s]
        found += [WITHOUT_PODS] * bool(ran and not requested)
        for workload in group.of_kind("Workload"):
            if earlier := self._before_eviction(workload, base, runs, found):
                requeued = (
                    replace(each, submit_s=max(each.submit_s, min(earlier.end_s, each.start_s))) for each in ran
                )
                ran = [earlier, *requeued]
        if not _is_held(group):
            ran += self._waiting(group, base, pending, ran, found)
        if not ran and (requested or made):
            found.append(f"left out: {job_lists.NEVER_RAN}")
        elif not (ran or found):
            found.append(f"left out: {job_lists.WITHOUT_GPUS}")
        return ran

    def _waiting(
        self,
        group: object_groups.Group,
        base: Workload,
        pending: list[pod_runs.Run],
        ran: list[Workload],
        found: list[str],
    ) -> list[Workload]:
        """Return what waits for GPUs: the pending pods, or else the owner of a workload that has never had any."""
        made, end_s = [], 0.0
        if pending:
            for part in [[run] for run in pending] if _is_sweep(group) else [pending]:
                since_s = base.submit_s if _is_queued(group) and not ran else max(run.created_s for run in part)
                made.append(replace(base, roles=pod_runs.roles([[run] for run in part]), submit_s=since_s))
        elif not (ran or group.pods):
            owner = (group.of_kind("Workload") or [group.top])[-1]
            made = [] if times.span(owner)[0] else [replace(base, roles=self._roles(owner, found))]
            end_s = times.condition(owner, "Finished", "Failed", "Complete", "Completed")
        waits = ((each, max(0.0, (end_s or self._now) - max(each.submit_s, each.eligible_s))) for each in made)
        return [
            replace(each, waited_s=waited_s)
            for each, waited_s in waits
            if each.roles and each.submit_s and (not end_s or waited_s > backlogs.WITHDRAWN_S)
        ]

    def _span(self, item: Item, found: list[str]) -> tuple[float, float]:
        start, end = times.span(item)
        found += [job_lists.STILL_RAN] * bool(start and not end)
        return start, end or self._now

    def _of_pod(self, pod: Item, found: list[str]) -> Iterator[pod_runs.Run]:
        """Yield a pod's run, if it has GPUs. A shared claim counts only from when the earlier pods have ended."""
        key = object_groups.key(pod)
        shared = self._shared.get(key, {})
        if (request := self._requested.of(key[0], pod, found, shared)).gpus:
            start, end = self._span(pod, found)
            yield pod_runs.Run(request, times.created(pod) or start, start, end)
        for claim, counted_until in shared.items():
            alone = {"spec": {"resourceClaims": [{"resourceClaimName": claim}]}}
            if (request := self._requested.of(key[0], alone, found)).gpus:
                found.append(SHARED)
                if counted_until < (end := self._span(pod, found)[1]):
                    yield pod_runs.Run(request, counted_until, counted_until, end)

    def _of_runs(
        self, group: object_groups.Group, base: Workload, runs: Sequence[pod_runs.Run], found: list[str]
    ) -> list[Workload]:
        made: list[Workload] = []
        parts = [[run] for run in sorted(runs, key=lambda run: run.start_s)] if _is_sweep(group) else [list(runs)]
        for gang in (gang for part in parts for gang in pod_runs.gangs_of(part)):
            created, start = [slot[0].created_s for slot in gang], gang[-1][0].start_s
            duration = pod_runs.duration_s(gang)
            run = replace(base, roles=pod_runs.roles(gang), start_s=start, end_s=start + duration)
            if made or not _is_queued(group):  # in Kueue, a job waits before it has pods
                run = replace(run, submit_s=min(created), eligible_s=max(created) * (max(created) > min(created)))
            made.append(run)
            whole_s = max(slot[-1].end_s for slot in gang) - gang[0][0].start_s
            found += [UNEVEN] * (whole_s - duration > job_lists.UNEVEN_S)
        states = ("active", "succeeded", "failed")
        counted = sum(int(times.status(job).get(state) or 0) for job in group.of_kind("Job") for state in states)
        restarted = any(times.status(each).get("restarts") for each in group.of_kind("JobSet"))
        admitted = [count for each in group.of_kind("Workload")[-1:] for _, count, _ in _templates(each) if runs]
        found += [LOST_PODS] * (restarted or max(counted, sum(admitted)) > len(group.pods))
        return made

    def _of_owners(self, group: object_groups.Group, base: Workload, found: list[str]) -> list[Workload]:
        """Estimate the runs from the owners of one kind. A Workload knows best when its pods could run."""
        for kind in ("Workload", "JobSet", "Job"):
            made = []
            for item in group.of_kind(kind):
                if roles := self._roles(item, found):
                    start, end = self._span(item, found)
                    made.append(replace(base, roles=roles, submit_s=base.submit_s or start, start_s=start, end_s=end))
            if made:
                return made
        return []

    def _before_eviction(
        self, workload: Item, base: Workload, runs: Sequence[pod_runs.Run], found: list[str]
    ) -> Workload | None:
        """Estimate the earlier runs of a Workload, as far as their pods are gone."""
        past_s, evicted_s = times.earlier_runs(workload)
        roles = self._roles(workload, found) if past_s else ()
        listed = [run for run in runs if run.start_s < evicted_s]
        if len(listed) >= sum(role.count for role in roles):
            return None
        past_s -= sum(run.gpu_seconds for run in listed) / sum(map(jobs.gpus_of_role, roles))
        if past_s <= 0:
            return None
        found.append(EVICTED)
        return replace(base, roles=roles, start_s=evicted_s - past_s, end_s=evicted_s, eligible_s=0.0)

    def _roles(self, owner: Item, found: list[str]) -> tuple[gangs.Role, ...]:
        """Return the pods with GPUs that an owner runs at once. Only the first accounts for a claim that they share."""
        namespace, roles = object_groups.key(owner)[0], []
        for name, count, template in _templates(owner):
            first = self._requested.of(namespace, template, found)
            other = self._requested.of(namespace, template, found, gpu_requests.named_claims(template["spec"]))
            parts = [(name, count, first)]
            if first != other:
                parts = [(name, min(count, 1), first), (f"{name}-others", count - 1, other)]
            roles += [gangs.Role(own, size, pod) for own, size, pod in parts if size > 0 and pod.gpus]
        return tuple(roles)


def _shared_claims(pods: Sequence[Item], now: float) -> dict[object_groups.Key, dict[str, float]]:
    """Return for each pod the claims that earlier pods held when it started, and until when they did."""
    held_until: dict[tuple[str, str], float] = {}
    shared: dict[object_groups.Key, dict[str, float]] = {}
    for pod in sorted((pod for pod in pods if gpu_requests.named_claims(pod["spec"])), key=times.span):
        key, (start, end) = object_groups.key(pod), times.span(pod)
        for claim in gpu_requests.named_claims(pod["spec"]) if start else ():
            if (until := held_until.get((key[0], claim), 0.0)) > start:
                shared.setdefault(key, {})[claim] = until
            held_until[key[0], claim] = max(until, end or now)
    return shared


def _described(group: object_groups.Group) -> Workload:
    """Return what all runs of a workload have in common."""
    top = group.top
    tenant = (times.status(top).get("admission") or {}).get("clusterQueue") or object_groups.key(top)[0]
    specs = (item.get("spec") or {} for item in (*group.of_kind("Workload"), *group.pods))
    priority = next((int(spec["priority"]) for spec in specs if spec.get("priority")), 0)
    # What Kueue suspends waits for capacity; what a person or a pipeline suspends does not.
    resumed = [times.condition(each, "Requeued", reason="Reactivated") for each in group.of_kind("Workload")]
    resumed.append(0.0 if _is_queued(group) else times.condition(top, "Suspended", state="False"))
    declared = _declared([top, *group.pods[:1]])
    return Workload(
        group.name,
        str(tenant),
        (),
        times.created(top),
        0.0,
        0.0,
        priority,
        max(resumed),
        declared,
        template=group.template,
    )


def _is_sweep(group: object_groups.Group) -> bool:
    annotations = group.pods[0]["metadata"].get("annotations") or {}
    return group.top["kind"] == "Job" and independent_pods.are_standalone(group.top, annotations)


def _is_pending(pod: Item) -> bool:
    """Return whether a pod waits for a node."""
    gates = (str(gate["name"]) for gate in pod["spec"].get("schedulingGates") or ())
    unscheduled = times.status(pod).get("phase") in (None, "Pending") and not times.span(pod)[0]
    return unscheduled and all(gate.startswith(QUEUE_GATES) for gate in gates)


def _is_held(group: object_groups.Group) -> bool:
    """Return whether a workload is deactivated, or suspended by anyone but Kueue."""
    specs = [owner.get("spec") or {} for owner in group.owners]
    suspended = any(spec.get("suspend") for spec in specs) or times.condition(group.top, "Suspended") > 0
    return any(spec.get("active") is False for spec in specs) or (suspended and not _is_queued(group))


def _is_queued(group: object_groups.Group) -> bool:
    top = group.top
    return top["kind"] != "Pod" and bool(
        group.of_kind("Workload") or QUEUE_LABEL in (top["metadata"].get("labels") or {})
    )


def _templates(owner: Item) -> Iterator[tuple[str, int, Item]]:
    """Yield the name of each pod template, how many of its pods run at once, and the template."""
    spec = owner.get("spec") or {}
    if owner["kind"] == "Job":
        yield "worker", _at_once(spec), spec["template"]
    elif owner["kind"] == "JobSet":
        for job in spec["replicatedJobs"]:
            own = job["template"]["spec"]
            yield str(job["name"]), _count(job.get("replicas")) * _at_once(own), own["template"]
    else:
        assignments = (times.status(owner).get("admission") or {}).get("podSetAssignments") or ()
        admitted = {each.get("name"): each.get("count") for each in assignments}
        for number, each in enumerate(spec.get("podSets") or ()):
            count = _count(admitted.get(each.get("name")), each.get("count"))
            yield str(each.get("name", f"set-{number}")), count, each["template"]


def _at_once(spec: Item) -> int:
    """Return the pods of a job that run at once: never more than it has completions."""
    parallelism = _count(spec.get("parallelism"))
    return min(parallelism, _count(spec.get("completions"), parallelism))


def _count(*fields: Any) -> int:
    return next((int(number) for number in fields if number is not None), 1)


def _declared(part: Any) -> float:
    """Return the longest run time that the annotations of an object and of its templates declare, 0 for none."""
    if isinstance(part, list):
        return max(map(_declared, part), default=0.0)
    if not isinstance(part, Mapping):
        return 0.0
    words = str(((part.get("metadata") or {}).get("annotations") or {}).get(names.EXPECTED_S, ""))
    own = float(words) if re.fullmatch(r"\d{1,9}(\.\d*)?", words) else 0.0
    return max(own, *(_declared(part.get(key)) for key in ("spec", "template", "replicatedJobs", "podSets")))
