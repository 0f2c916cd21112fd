"""Reads Kueue's objects from YAML manifests, or from the output of ``kubectl get``."""

import contextlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from scheduler.common import bad_input, document
from scheduler.core.model import node_constraints, quantities
from simulator.planning.kueue import admission_checks, configurations, objects, pod_sets, workload_documents
from simulator.planning.kueue.inputs import applied_objects, refused_fields
from simulator.trace import content
from simulator.trace.formats import kubernetes

type Item = Mapping[str, Any]

COMMAND = (
    "kubectl get clusterqueues,cohorts,resourceflavors,topologies.kueue.x-k8s.io,admissionchecks,localqueues"
    ",workloads.kueue.x-k8s.io,workloadpriorityclasses,priorityclasses,runtimeclasses,namespaces,limitranges"
    " --all-namespaces -o yaml"
)
CONCURRENT = "concurrentAdmissionPolicy"  # off by default
OTHER_JOBS = ("AppWrapper", "Deployment", "Pod")
BARRING = ("NoSchedule", "NoExecute")
KINDS = (
    *("ClusterQueue", "Cohort", "ResourceFlavor", "LocalQueue", "Workload", "Job"),
    *(
        "WorkloadPriorityClass",
        "PriorityClass",
        "Namespace",
        "LimitRange",
        "RuntimeClass",
        "Topology",
        "AdmissionCheck",
        "Configuration",
    ),
)


class KueueError(bad_input.BadInput):
    """The input is not a valid set of Kueue objects."""


@dataclass(slots=True, eq=False)
class Gathered:
    """The objects of the input by kind, in document order, and the unknown fields that they had."""

    file: str
    items: dict[str, list[Item]] = field(default_factory=dict)
    others: dict[str, int] = field(default_factory=dict)
    unknown: list[str] = field(default_factory=list)

    def add(self, item: Any) -> None:
        """Add an object, or the objects of a list."""
        if not isinstance(item, dict) or "kind" not in item:
            raise KueueError("a document is no object of Kubernetes", file=self.file, remedy=f"write {COMMAND}")
        kind = str(item["kind"])
        if kind.endswith("List") and isinstance(item.get("items"), list):
            for each in item["items"]:
                self.add({"kind": kind.removesuffix("List"), **each} if isinstance(each, dict) else each)
            return
        kubernetes.check_spelling(self.file, kind, KINDS)
        inner = (item.get("data") or {}).get(configurations.FILE) if kind == "ConfigMap" else None
        if inner:
            self.add({"kind": "Configuration"} | dict(document.parse(self.file, inner, KueueError).value))
        elif kind in KINDS:
            with _formed(self.file):
                self._check(kind, item)
            self.items.setdefault(kind, []).append(item)
        else:
            self.others[kind] = self.others.get(kind, 0) + 1

    def _check(self, kind: str, item: Item) -> None:
        """Refuse what the API server refuses."""
        if kind == "Configuration":
            return
        metadata = item.get("metadata") or {}
        name = str(metadata.get("name") or metadata.get("generateName") or "")
        if not name:
            raise KueueError(f"a {kind} has no name", file=self.file, field="metadata.name", remedy="give it one")
        for fault in refused_fields.faults(kind, item):
            if not fault.remedy:
                self.unknown.append(f"{kind} {name}: Kueue 0.19 has no field {fault.field}, so it changes nothing here")
                continue
            raise KueueError(
                f"{kind} {name}: {fault.problem}",
                file=self.file,
                field=fault.field,
                value=fault.value,
                remedy=fault.remedy,
            )

    def settle(self) -> None:
        """Let later documents of an object replace the earlier ones."""
        for kind, items in self.items.items():
            self.items[kind] = items[-1:] if kind == "Configuration" else applied_objects.applied(kind, items)

    def of(self, kind: str) -> list[Item]:
        """Return the objects of a kind."""
        return self.items.get(kind, [])


@contextlib.contextmanager
def _formed(file: str) -> Iterator[None]:
    """Refuse objects that have another form than Kueue's."""
    try:
        yield
    except (KeyError, TypeError, AttributeError, ValueError, OverflowError) as error:
        if isinstance(error, bad_input.BadInput):
            raise
        raise KueueError(f"an object has an unexpected form ({error!r})", file=file) from error


def read(paths: list[Path]) -> objects.Setup:
    """Read queues, flavors and workloads from one or more files.

    Raises
    ------
    KueueError
    """
    gathered = Gathered(str(paths[0]))
    for path in paths:
        gathered.file = str(path)
        for item in content.documents(str(path), document.read_text(path, KueueError), KueueError):
            gathered.add(item)
    gathered.file = ", ".join(map(str, paths))
    if not gathered.of("ClusterQueue"):
        raise KueueError("no ClusterQueue in it", file=gathered.file, remedy=f"write it with {COMMAND}")
    gathered.settle()
    return _setup(gathered)


def _setup(gathered: Gathered) -> objects.Setup:
    settings = gathered.of("Configuration")
    with _formed(gathered.file):
        checks = admission_checks.Checks(gathered.of("AdmissionCheck"))
        queues = tuple(_cluster_queue(item, checks) for item in gathered.of("ClusterQueue"))
        cohorts = tuple(_cohort(item) for item in gathered.of("Cohort"))
        levels = {_name(item): _levels(item) for item in gathered.of("Topology")}
        flavors = {_name(item): _flavor(item, levels) for item in gathered.of("ResourceFlavor")}
        made = workload_documents.Workloads(gathered.items, configurations.counted_resources(settings))
        workloads, admitted = made.read()
        configuration = configurations.configuration(settings)
        used = {applied_objects.key(item): _usage(item) for item in gathered.of("LocalQueue")}
    missing = sorted({flavor for queue in queues for flavor, _ in queue.quotas} - set(flavors))
    notes = [*gathered.unknown, *made.notes, *map(_left_out, gathered.others.items())]
    if not gathered.of("ResourceFlavor"):  # people show their queues without them
        flavors = {name: objects.Flavor(name) for name in missing}
        notes += [f"no ResourceFlavor in it: {', '.join(missing)} suit every pod"] * bool(missing)
    if configuration.usage_sharing is None and (names := [each.name for each in queues if each.by_usage]):
        notes.append(
            f"{', '.join(names)}: LocalQueues share by usage (admissionScope) only if Kueue's Configuration has"
            " admissionFairSharing; add the ConfigMap kueue-manager-config to follow it"
        )
    named = [(_name(item), item.get("spec") or {}) for item in gathered.of("ClusterQueue")]
    notes += [*checks.notes(named), *configurations.notes(settings)]
    notes += [f"{name}: concurrentAdmissionPolicy isn't followed" for name, spec in named if spec.get(CONCURRENT)]
    return objects.Setup(queues, cohorts, flavors, workloads, admitted, tuple(notes), configuration, used)


def _left_out(kind_and_count: tuple[str, int]) -> str:
    """Say which objects were left out, and what counts in their place."""
    kind, count = kind_and_count
    is_job = kind.endswith(("Job", "JobSet", "Set", "Cluster", "Service", "Application")) or kind in OTHER_JOBS
    return f"{count} {kind} left out" + (": such jobs count by their Workloads, so add these" if is_job else "")


def _name(item: Item) -> str:
    return str(item["metadata"]["name"])


def _quotas(spec: Item) -> dict[objects.Pair, objects.Quota]:
    quotas = {}
    for group in spec.get("resourceGroups") or ():
        for flavor in group["flavors"]:
            for row in flavor["resources"]:
                resource = str(row["name"])
                limits = (
                    None if row.get(name) is None else pod_sets.amount(resource, row[name])
                    for name in ("borrowingLimit", "lendingLimit")
                )
                quota = objects.Quota(pod_sets.amount(resource, row.get("nominalQuota") or 0), *limits)
                quotas[str(flavor["name"]), resource] = quota
    return quotas


def _weight(spec: Item) -> float:
    weight = (spec.get("fairSharing") or {}).get("weight")
    return 1.0 if weight is None else float(quantities.parse(weight))


def _cohort(item: Item) -> objects.Cohort:
    spec = item.get("spec") or {}
    parent = str(spec.get("parentName") or spec.get("parent") or "")
    return objects.Cohort(_name(item), parent, _quotas(spec), _weight(spec))


def _cluster_queue(item: Item, checks: admission_checks.Checks) -> objects.ClusterQueue:
    spec = item.get("spec") or {}
    groups = tuple(
        objects.ResourceGroup(
            frozenset(str(name) for name in group["coveredResources"]),
            tuple(str(flavor["name"]) for flavor in group["flavors"]),
        )
        for group in spec.get("resourceGroups") or ()
    )
    selector = spec.get("namespaceSelector")
    stopped = ["is stopped"] if (spec.get("stopPolicy") or "None") != "None" else []
    return objects.ClusterQueue(
        name=_name(item),
        groups=groups,
        quotas=_quotas(spec),
        cohort=str(spec.get("cohortName") or spec.get("cohort") or ""),
        strict=spec.get("queueingStrategy") == "StrictFIFO",
        preemption=_preemption(spec.get("preemption") or {}),
        fungibility=_fungibility(spec.get("flavorFungibility") or {}),
        weight=_weight(spec),
        closed=", ".join([*stopped, *checks.why_closed(spec)]),
        namespaces=None if selector is None else tuple(_selected(selector)),
        by_usage=(spec.get("admissionScope") or {}).get("admissionMode") == "UsageBasedAdmissionFairSharing",
        late_nodes=checks.has_late_nodes(spec),
    )


def _preemption(rules: Item) -> objects.Preemption:
    borrowing = rules.get("borrowWithinCohort") or {}
    threshold = borrowing.get("maxPriorityThreshold")
    return objects.Preemption(
        within=str(rules.get("withinClusterQueue") or "Never"),
        reclaim=str(rules.get("reclaimWithinCohort") or "Never"),
        borrows=(borrowing.get("policy") or "Never") != "Never",
        threshold=None if threshold is None else int(threshold),
    )


def _fungibility(rules: Item) -> objects.Fungibility:
    return objects.Fungibility(
        next_before_borrowing=rules.get("whenCanBorrow") == "TryNextFlavor",
        next_before_preempting=(rules.get("whenCanPreempt") or "TryNextFlavor") == "TryNextFlavor",
        borrowing_is_better=rules.get("preference") != "PreemptionOverBorrowing",
    )


def _selected(selector: Item) -> Iterator[node_constraints.Requirement]:
    """Yield what a label selector requires."""
    for key, value in (selector.get("matchLabels") or {}).items():
        yield node_constraints.Requirement(str(key), "In", (str(value),))
    yield from pod_sets.expressions(selector)


def _flavor(item: Item, topologies: Mapping[str, tuple[str, ...]]) -> objects.Flavor:
    spec = item.get("spec") or {}
    taints = ((str(t["key"]), str(t.get("value") or ""), str(t["effect"])) for t in spec.get("nodeTaints") or ())
    labels = {str(key): str(value) for key, value in (spec.get("nodeLabels") or {}).items()}
    topology = str(spec.get("topologyName") or "")
    return objects.Flavor(
        _name(item),
        tuple(sorted(labels.items())),
        tuple(taint for taint in taints if taint[2] in BARRING),
        pod_sets.tolerations(spec.get("tolerations") or ()),
        topology,
        topologies.get(topology, ()) if topologies else None,
    )


def _levels(topology: Item) -> tuple[str, ...]:
    return tuple(str(level["nodeLabel"]) for level in topology["spec"]["levels"])


def _usage(queue: Item) -> objects.LocalUsage:
    """Return what a LocalQueue has used, by its status."""
    sharing = (queue.get("status") or {}).get("fairSharing") or {}
    consumed = (sharing.get("admissionFairSharingStatus") or {}).get("consumedResources") or {}
    used = tuple((str(name), float(quantities.parse(value))) for name, value in consumed.items())
    return objects.LocalUsage(_weight(queue["spec"]), used)
