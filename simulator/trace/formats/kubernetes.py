"""Jobs of a cluster from ``kubectl get jobs|jobsets|pods|workloads -o json``: what ran, with how many GPUs, and how long.

A job runs while its pods hold GPUs. What still runs counts with the time until the newest moment of the dump.
"""

import re
import unicodedata
from collections.abc import Iterable
from dataclasses import replace

import numpy as np

from scheduler.core.model import gangs, requests
from simulator.trace import caveats, gpu_slices, jobs, pods
from simulator.trace.dumps import gpu_requests, object_groups, times, workload_runs
from simulator.trace.dumps.times import Item
from simulator.trace.dumps.workload_runs import Workload
from simulator.trace.formats import job_lists

KINDS = ("Job", "JobSet", "Pod", "Workload")
NAMESAKES = ("batch.volcano.sh/", "scheduling.k8s.io/")
"""API groups that have another kind called Job or Workload."""

MAX_GPUS = 10_000_000

SUPPORTING = ("Node", "ResourceSlice", *gpu_requests.KINDS)
COMMAND = "kubectl get jobs,jobsets,pods --all-namespaces -o json"


def read(file: str, items: list[Item], name: str, sha256: str, size: pods.PodSize = pods.DEFAULT) -> jobs.Trace:
    """Make a trace of the objects of a dump; the namespace is the tenant, or the ClusterQueue where Kueue names it.

    Raises
    ------
    TraceError
        No object is of a job that ran on GPUs.
    """
    for kind in {str(item.get("kind")) for item in items}:
        check_spelling(file, kind, (*KINDS, *SUPPORTING))
    listed = [item for item in items if _is_read(item)]
    if not listed:
        kinds = ", ".join(sorted({str(item.get("kind")) for item in items})) or "none"
        raise jobs.TraceError(f"no jobs or pods in the dump, only {kinds}", file=file, remedy=COMMAND)
    try:
        distinct = {(object_groups.key(item), item["metadata"].get("uid")): item for item in listed}
        slices = gpu_slices.of_dump(items, size.slices)
        requested = gpu_requests.GpuRequests(items, slices)
        reader = workload_runs.Reader(list(distinct.values()), requested, times.last_heartbeat(items))
        ran = list(reader.workloads())
        others = sorted({str(item["kind"]) for item in items if not _is_read(item)}.difference(SUPPORTING))
        notes = [*reader.caveats.notes(), *slices.notes(), *caveats.assumed_products(requested.products)]
        notes += caveats.note("kind", "of object left out: only their pods in the dump count", others)
        if len(distinct) < len(listed):
            notes.append("objects that the dump has several times count once, as their last copy")
        if ran:
            return _trace(name, ran, sha256, size, notes)
    except (KeyError, TypeError, AttributeError, ValueError, OverflowError) as error:
        raise jobs.TraceError(f"an object has an unexpected form ({error!r})", file=file, remedy=COMMAND) from error
    raise jobs.TraceError("nothing in the dump ran on GPUs", file=file, remedy="; ".join(notes) or COMMAND)


def _is_read(item: Item) -> bool:
    return item.get("kind") in KINDS and not str(item.get("apiVersion")).startswith(NAMESAKES)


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


def _trace(name: str, ran: list[Workload], sha256: str, size: pods.PodSize, notes: list[str]) -> jobs.Trace:
    for each in ran:
        if sum(map(jobs.gpus_of_role, each.roles)) > MAX_GPUS:
            raise ValueError(f"{each.name} requests more than {MAX_GPUS} GPUs")
    first = min(each.submit_s for each in ran)
    shapes = [shape(each.roles, size) for each in ran]
    distinct = {made: number for number, made in enumerate(dict.fromkeys(shapes))}
    tenants = {tenant: number for number, tenant in enumerate(dict.fromkeys(each.tenant for each in ran))}
    return jobs.build(
        name,
        list(distinct),
        names=job_lists.distinct_names([each.name for each in ran]),
        submit_s=[each.submit_s - first for each in ran],
        duration_s=[each.end_s - each.start_s for each in ran],
        expected_s=[each.expected_s for each in ran],
        templates=[each.template for each in ran],
        eligible_s=[each.eligible_s - first if each.eligible_s else np.nan for each in ran],
        start_s=[each.start_s - first if each.start_s else np.nan for each in ran],
        waited_s=[np.nan if each.waited_s is None else each.waited_s for each in ran],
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
    if whole and not size.holds(max(role.request.gpus for role in roles)):
        cut = pods.training(
            sum(role.count * role.request.gpus for role in roles), replace(size, gpu_models=tuple(sorted(named)))
        )
        return replace(cut, recorded_on=machine)
    gpus = sum(role.count * role.request.gpus for role in roles)
    traffic = pods.Traffic() if gpus > 1 and whole else pods.Traffic(0, 0)
    gang = gangs.Gang(f"{sum(role.count for role in roles)} pods, {gpus} GPUs", roles)
    assumed = frozenset((jobs.Assumed.DIVISIBLE, jobs.Assumed.TRAFFIC) if traffic.message_bytes else ())
    return jobs.JobShape(gang, traffic.communication_milli, traffic.message_bytes, machine, assumed=assumed)


def role(name: str, count: int, spec: Item, slices: gpu_slices.Slices | None = None) -> gangs.Role:
    """Return pods by their specification: GPUs, partitions, CPU and memory."""
    return gangs.Role(name, count, gpu_requests.GpuRequests(slices=slices).of("", {"spec": spec}, []))
