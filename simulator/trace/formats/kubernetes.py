"""Jobs of a cluster from ``kubectl get jobs|jobsets|pods|workloads -o json``: what ran, with how many GPUs, and how long.

Where objects of several kinds describe one workload, the one that owns the others counts. What still runs counts with
the time until the newest moment of the dump.
"""

import datetime
import re
import unicodedata
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any

import numpy as np

from scheduler.model import gangs, names, plugin_resources, quantities, requests
from scheduler.model.machine_models import gpu_products
from simulator.trace import gpu_slices, jobs, pods
from simulator.trace.formats import job_lists

Item = Mapping[str, Any]

GPU = "nvidia.com/gpu"
MIG = "nvidia.com/mig-"
PRODUCT_LABELS = ("nvidia.com/gpu.product", "cloud.google.com/gke-accelerator")
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
GROUP_LABELS = (
    "jobset.sigs.k8s.io/jobset-name",
    "training.kubeflow.org/job-name",
    "ray.io/cluster",
    "scheduling.x-k8s.io/pod-group",
    "pod-group.scheduling.sigs.k8s.io",
    "kueue.x-k8s.io/pod-group-name",
    "leaderworkerset.sigs.k8s.io/name",
    "batch.kubernetes.io/job-name",
    "job-name",
)
"""Labels that name the workload of a pod, the widest first."""

QUEUE_LABEL = "kueue.x-k8s.io/queue-name"

KINDS = ("Job", "JobSet", "Pod", "Workload")
COMMAND = "kubectl get jobs,jobsets,pods --all-namespaces -o json"


@dataclass(frozen=True, slots=True)
class Workload:
    """What ran: its pods by role, and its times in seconds since 1970; `end_s` is 0 while it runs.

    `eligible_s` is 0 if nothing held it back, `expected_s` if it declared no run time.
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


def read(file: str, items: list[Item], name: str, sha256: str, size: pods.PodSize = pods.DEFAULT) -> jobs.Trace:
    """Make a trace of the objects of a dump; the namespace is the tenant, or the ClusterQueue where Kueue names it.

    Raises
    ------
    TraceError
        No object is of a job that ran on GPUs.
    """
    for kind in {str(item.get("kind")) for item in items}:
        check_spelling(file, kind, KINDS)
    read_items = [item for item in items if item.get("kind") in KINDS]
    if not read_items:
        kinds = ", ".join(sorted({str(item.get("kind")) for item in items})) or "none"
        raise jobs.TraceError(f"no jobs or pods in the dump, only {kinds}", file=file, remedy=COMMAND)
    uids = {item.get("metadata", {}).get("uid") for item in read_items} - {None}
    try:
        slices = gpu_slices.of_dump(items, size.slices)
        owners = [item for item in read_items if not _is_owned(item, uids)]
        workloads = [each for kind in KINDS if kind != "Pod" for each in _of_kind(owners, kind, slices)]
        known = {name for item in owners if item["kind"] != "Pod" for name in _names(item)}
        workloads += _of_pods([item for item in owners if item["kind"] == "Pod"], known, slices)
    except (KeyError, TypeError, AttributeError, ValueError, OverflowError) as error:
        raise jobs.TraceError(f"an object has an unexpected form ({error!r})", file=file, remedy=COMMAND) from error
    now = max((moment for each in workloads for moment in (each.submit_s, each.start_s, each.end_s)), default=0.0)
    gpus = [each for each in workloads if any(role.request.gpus for role in each.roles)]
    ran = [each for each in gpus if each.start_s and (each.end_s or now) > each.start_s]
    running = sum(not each.end_s for each in ran)
    notes = [
        f"{count} workload{'s' * (count > 1)} {words}"
        for count, words in (
            (len(workloads) - len(gpus), "left out: had no GPUs"),
            (len(gpus) - len(ran), "left out: never ran, as far as the file says"),
            (running, job_lists.STILL_RAN),
        )
        if count
    ]
    notes += slices.notes()
    if not ran:
        raise jobs.TraceError("nothing in the dump ran on GPUs", file=file, remedy="; ".join(notes) or COMMAND)
    return _trace(name, ran, now, sha256, size, notes)


def is_table(first: str) -> bool:
    """Return whether a line is the header of what ``kubectl get`` shows people: it has neither GPUs nor times."""
    return bool(re.match(r"(?:NAMESPACE\s+)?NAME\s{2,}[A-Z]", first))


def check_spelling(file: str, kind: str, known: Iterable[str]) -> None:
    """Refuse a kind that is one of those known but for letter case, width and punctuation: its objects would be left out.

    Raises
    ------
    TraceError
    """
    plain = re.sub(r"\W+", "", unicodedata.normalize("NFKC", kind)).casefold()
    meant = next((name for name in known if name.casefold() == plain), kind)
    if meant != kind:
        raise jobs.TraceError("no kind of Kubernetes", file=file, field="kind", value=kind, remedy=f"write {meant}")


def _trace(name: str, ran: list[Workload], now: float, sha256: str, size: pods.PodSize, notes: list[str]) -> jobs.Trace:
    first = min(each.submit_s for each in ran)
    shapes = [shape(each.roles, size) for each in ran]
    distinct = {made: number for number, made in enumerate(dict.fromkeys(shapes))}
    tenants = {tenant: number for number, tenant in enumerate(dict.fromkeys(each.tenant for each in ran))}
    return jobs.build(
        name,
        list(distinct),
        names=job_lists.distinct_names([each.name for each in ran]),
        submit_s=[each.submit_s - first for each in ran],
        duration_s=[(each.end_s or now) - each.start_s for each in ran],
        expected_s=[each.expected_s for each in ran],
        eligible_s=[each.eligible_s - first if each.eligible_s else np.nan for each in ran],
        start_s=[each.start_s - first for each in ran],
        shape=[distinct[made] for made in shapes],
        tenant=[tenants[each.tenant] for each in ran],
        tenants=list(tenants),
        priority=np.array([each.priority for each in ran], dtype=np.int32),
        sha256=sha256,
        notes=notes,
        began_s=first,
    )


def shape(roles: tuple[gangs.Role, ...], size: pods.PodSize) -> jobs.JobShape:
    """Return the shape of a workload; pods that no machine of the fleet holds are cut."""
    named = {model for role in roles for model in role.request.gpu_models}
    machine = job_lists.machine_with(*named) if len(named) == 1 else ""
    whole = all(role.request.kind is requests.RequestKind.WHOLE for role in roles)
    if whole and max(role.request.gpus for role in roles) > size.gpus_per_node:
        cut = pods.training(sum(role.count * role.request.gpus for role in roles), size)
        return jobs.JobShape(cut.gang, cut.communication_milli, cut.message_bytes, machine)
    gpus = sum(role.count * role.request.gpus for role in roles)
    traffic = pods.Traffic() if gpus > 1 and whole else pods.Traffic(0, 0)
    gang = gangs.Gang(f"{sum(role.count for role in roles)} pods, {gpus} GPUs", roles)
    return jobs.JobShape(gang, traffic.communication_milli, traffic.message_bytes, machine)


def _is_owned(item: Item, uids: set[Any]) -> bool:
    return any(owner.get("uid") in uids for owner in item.get("metadata", {}).get("ownerReferences") or ())


def _names(item: Item) -> list[tuple[str, str]]:
    """Return the names, with their namespace, by which the pods of an object may call it: its own and its owners'."""
    metadata = item["metadata"]
    space = str(metadata.get("namespace", "default"))
    return [
        (space, str(each["name"])) for each in (metadata, *(metadata.get("ownerReferences") or ())) if "name" in each
    ]


def _of_kind(items: Iterable[Item], kind: str, slices: gpu_slices.Slices) -> list[Workload]:
    make = {"Job": _job, "JobSet": _job_set, "Workload": _kueue}[kind]
    return [make(item, slices) for item in items if item["kind"] == kind]


def _job(item: Item, slices: gpu_slices.Slices) -> Workload:
    spec, status = item["spec"], item.get("status") or {}
    end = _time(status.get("completionTime")) or _condition(status, "Failed", "Complete")
    return _workload(
        item, (role("worker", _at_once(spec), spec["template"]["spec"], slices),), _time(status.get("startTime")), end
    )


def _at_once(spec: Item) -> int:
    """Return the pods of a job that run at once: never more than it has completions."""
    parallelism = int(_or_one(spec.get("parallelism")))
    return parallelism if spec.get("completions") is None else min(parallelism, int(spec["completions"]))


def _or_one(number: Any) -> Any:
    return 1 if number is None else number


def _job_set(item: Item, slices: gpu_slices.Slices) -> Workload:
    status = item.get("status") or {}
    roles = tuple(
        role(
            str(job["name"]),
            int(_or_one(job.get("replicas"))) * _at_once(job["template"]["spec"]),
            job["template"]["spec"]["template"]["spec"],
            slices,
        )
        for job in item["spec"]["replicatedJobs"]
    )
    waits = item["spec"].get("suspend") or _condition(status, "Suspended")
    start = _condition(status, "Suspended", state="False") or _time(item["metadata"]["creationTimestamp"])
    return _workload(item, roles, 0.0 if waits else start, _condition(status, "Completed", "Failed"))


def _kueue(item: Item, slices: gpu_slices.Slices) -> Workload:
    spec, status = item.get("spec") or {}, item.get("status") or {}
    admission = status.get("admission") or {}
    admitted = {each.get("name"): each.get("count") for each in admission.get("podSetAssignments") or ()}
    roles = tuple(
        role(
            str(each.get("name", f"set-{number}")),
            int(_or_one(each.get("count") if admitted.get(each.get("name")) is None else admitted[each.get("name")])),
            each["template"]["spec"],
            slices,
        )
        for number, each in enumerate(spec.get("podSets") or ())
    )
    tenant = str(admission.get("clusterQueue") or "")
    start = _condition(status, "Admitted") or _condition(status, "QuotaReserved")
    return _workload(item, roles, start, _condition(status, "Finished"), tenant)


def _of_pods(items: list[Item], known: set[tuple[str, str]], slices: gpu_slices.Slices) -> list[Workload]:
    """Group pods by the workload that their labels name; those of `known` workloads are left out."""
    groups: dict[tuple[str, str], list[Item]] = {}
    for item in items:
        metadata = item["metadata"]
        labels = metadata.get("labels") or {}
        group = next((str(labels[label]) for label in GROUP_LABELS if labels.get(label)), str(metadata["name"]))
        groups.setdefault((str(metadata.get("namespace", "default")), group), []).append(item)
    made = []
    for (space, group), members in groups.items():
        if (space, group) in known:
            continue
        start, together = _together(members)
        specs = [role("worker", 1, item["spec"], slices).request for item in together]
        roles = tuple(
            gangs.Role(f"worker-{number}", specs.count(pod), pod) for number, pod in enumerate(dict.fromkeys(specs))
        )
        ends = [_pod_end(item) for item in members]
        submit = min(_time(item["metadata"]["creationTimestamp"]) for item in members)
        whole = _workload(members[0], roles, start, max(ends) if all(ends) else 0.0)
        complete = max(_time(item["metadata"]["creationTimestamp"]) for item in together)
        made.append(replace(whole, name=group, submit_s=submit, eligible_s=complete if complete > submit else 0.0))
    return made


def _together(members: list[Item]) -> tuple[float, list[Item]]:
    """Return when most pods of a group ran at once, and these pods: others replaced those that failed or were done.

    A pod that waits counts as one that starts last; 0 is returned where none has started.
    """
    starts = np.array([_time((item.get("status") or {}).get("startTime")) or np.inf for item in members])
    ends = np.array([_pod_end(item) or np.inf for item in members])
    moments = np.sort(starts)
    running = np.searchsorted(moments, moments, "right") - np.searchsorted(
        np.sort(ends[np.isfinite(ends)]), moments, "right"
    )
    moment = moments[int(running.argmax())]
    chosen = (starts <= moment) & ((ends > moment) | np.isinf(ends))
    if not chosen.any():
        chosen[:] = True
    begun = starts[chosen & np.isfinite(starts)]
    return float(begun.max()) if len(begun) else 0.0, [item for item, own in zip(members, chosen, strict=True) if own]


def _pod_end(item: Item) -> float:
    """Return when the last container of a pod ended, 0 while one runs; a pod that its node refused ended as it came."""
    status = item.get("status") or {}
    if status.get("phase") not in ("Succeeded", "Failed"):
        return 0.0
    ends = [
        _time(((each.get("state") or {}).get("terminated") or {}).get("finishedAt"))
        for each in status.get("containerStatuses") or ()
    ]
    return (
        max(ends, default=0.0)
        or _condition(status, "Ready", "ContainersReady", state="False")
        or _condition(status, "DisruptionTarget")
        or _time(status.get("startTime") or item["metadata"]["creationTimestamp"])
    )


def _workload(item: Item, roles: tuple[gangs.Role, ...], start: float, end: float, tenant: str = "") -> Workload:
    metadata = item["metadata"]
    spec = item.get("spec") or {}
    owner = tenant or str(metadata.get("namespace", "default"))
    submit = _time(metadata.get("creationTimestamp"))
    roles = tuple(role for role in roles if role.count)
    priority = int(spec.get("priority") or 0)
    return Workload(str(metadata["name"]), owner, roles, submit, start, end, priority, _resumed(item), _declared(item))


def _resumed(item: Item) -> float:
    """Return when a person or a pipeline resumed a workload, 0 if never; what Kueue suspends waits for capacity."""
    status = item.get("status") or {}
    if item["kind"] == "Workload":
        reactivated = [each for each in status.get("conditions") or () if each.get("reason") == "Reactivated"]
        return _condition({"conditions": reactivated}, "Requeued")
    is_queued = QUEUE_LABEL in (item["metadata"].get("labels") or {})
    return 0.0 if is_queued else _condition(status, "Suspended", state="False")


def _declared(part: Any) -> float:
    """Return the longest run time that the annotations of an object and of its templates declare, 0 for none."""
    if isinstance(part, list):
        return max(map(_declared, part), default=0.0)
    if not isinstance(part, Mapping):
        return 0.0
    words = str(((part.get("metadata") or {}).get("annotations") or {}).get(names.EXPECTED_S, ""))
    own = float(words) if re.fullmatch(r"\d{1,9}(\.\d*)?", words) else 0.0
    return max(own, *(_declared(part.get(key)) for key in ("spec", "template", "replicatedJobs", "podSets")))


def role(name: str, count: int, spec: Item, slices: gpu_slices.Slices | None = None) -> gangs.Role:
    """Return pods by their specification: GPUs, partitions, CPU and memory."""
    asked = _asked(spec)
    partition = next((resource for resource in asked if resource.startswith(MIG)), "")
    pod = requests.PodRequest(
        cpu_milli=int(1000 * asked.get("cpu", 0)),
        memory_mib=int(asked.get("memory", 0)) >> 20,
        gpus=int(asked.get(partition or GPU, 0)),
        mig=partition.removeprefix(MIG).removesuffix(plugin_resources.SHARED),
        gpu_models=tuple(sorted(_products(spec))),
    )
    return gangs.Role(name, count, slices.request(pod, spec, int(asked.get(gpu_slices.SHARED, 0))) if slices else pod)


def _asked(spec: Item) -> dict[str, float]:
    """Return what the containers of a pod need at their busiest moment; sidecars run on beside those that start later."""
    together: dict[str, float] = {}
    most: dict[str, float] = {}
    inits = [(each, each.get("restartPolicy") == "Always") for each in spec.get("initContainers") or ()]
    for container, stays in (*inits, *((each, True) for each in spec.get("containers") or ())):
        resources = container.get("resources") or {}
        for resource, amount in ((resources.get("limits") or {}) | (resources.get("requests") or {})).items():
            needed = together.get(resource, 0.0) + float(quantities.parse(amount))
            most[resource] = max(most.get(resource, 0.0), needed)
            if stays:
                together[resource] = needed
    return most


def _products(spec: Item) -> set[str]:
    """Return the GPU models that a pod may run on, by its node selector or the affinity that it requires; none for any."""
    selector = spec.get("nodeSelector") or {}
    chosen = {str(selector[label]) for label in PRODUCT_LABELS if selector.get(label)}
    if not chosen:
        affinity = ((spec.get("affinity") or {}).get("nodeAffinity") or {}).get(REQUIRED) or {}
        terms = [
            {
                str(value)
                for rule in term.get("matchExpressions") or ()
                if rule.get("key") in PRODUCT_LABELS and rule.get("operator") == "In"
                for value in rule.get("values") or ()
            }
            for term in affinity.get("nodeSelectorTerms") or ()
        ]
        chosen = set().union(*terms) if all(terms) else set()  # a term without products allows all
    return {gpu_products.model_name(product) for product in chosen}


def _condition(status: Item, *kinds: str, state: str = "True") -> float:
    """Return when the first of these conditions came true, 0 if none has."""
    times = {
        c.get("type"): _time(c.get("lastTransitionTime"))
        for c in status.get("conditions") or ()
        if c.get("status") == state
    }
    return next((times[kind] for kind in kinds if times.get(kind)), 0.0)


def _time(words: Any) -> float:
    return datetime.datetime.fromisoformat(str(words)).timestamp() if words else 0.0
