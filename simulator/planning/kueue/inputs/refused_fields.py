"""Fields of Kueue's objects that its API server refuses: misspelled ones, unknown values, and limits that can't hold.

References
----------
Kueue 0.19.0, whose fields and values 0.21 still has: ``apis/kueue/v1beta1`` and ``v1beta2``,
``pkg/webhooks/clusterqueue_webhook.go``.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from scheduler.common import typos
from scheduler.core.model import quantities

type Item = Mapping[str, Any]

ANYTHING: tuple[str, ...] = ()

_STOP = ("None", "Hold", "HoldAndDrain")
_QUOTA = dict.fromkeys(("name", "nominalQuota", "borrowingLimit", "lendingLimit"), ANYTHING)
_GROUP = {"coveredResources": ANYTHING, "flavors": {"name": ANYTHING, "resources": _QUOTA}}
_SHARING = {"weight": ANYTHING}

FIELDS: Mapping[str, Any] = {
    "ClusterQueue": {
        **dict.fromkeys(("cohort", "cohortName", "namespaceSelector", "admissionChecks"), ANYTHING),
        "resourceGroups": _GROUP,
        "queueingStrategy": ("StrictFIFO", "BestEffortFIFO"),
        "flavorFungibility": {
            "whenCanBorrow": ("MayStopSearch", "TryNextFlavor", "Borrow"),
            "whenCanPreempt": ("MayStopSearch", "TryNextFlavor", "Preempt"),
            "preference": ("BorrowingOverPreemption", "PreemptionOverBorrowing"),
        },
        "preemption": {
            "reclaimWithinCohort": ("Never", "LowerPriority", "Any"),
            "borrowWithinCohort": {"policy": ("Never", "LowerPriority"), "maxPriorityThreshold": ANYTHING},
            "withinClusterQueue": ("Never", "LowerPriority", "LowerOrNewerEqualPriority"),
        },
        "admissionChecksStrategy": {"admissionChecks": {"name": ANYTHING, "onFlavors": ANYTHING}},
        "stopPolicy": _STOP,
        "fairSharing": _SHARING,
        "admissionScope": {"admissionMode": ("UsageBasedAdmissionFairSharing", "NoAdmissionFairSharing")},
        "concurrentAdmissionPolicy": ANYTHING,
    },
    "Cohort": {"parent": ANYTHING, "parentName": ANYTHING, "resourceGroups": _GROUP, "fairSharing": _SHARING},
    "LocalQueue": {"clusterQueue": ANYTHING, "stopPolicy": _STOP, "fairSharing": _SHARING},
    "ResourceFlavor": dict.fromkeys(("nodeLabels", "nodeTaints", "tolerations", "topologyName"), ANYTHING),
    "Topology": {"levels": {"nodeLabel": ANYTHING}},
}
"""Fields of the spec of each kind, of both versions: the fields below them, or the values that they may have."""


@dataclass(frozen=True, slots=True)
class Fault:
    """An invalid field. Without a remedy, it is only unknown here, and may belong to a later version of Kueue."""

    field: str
    problem: str
    value: str = ""
    remedy: str = ""


def faults(kind: str, item: Item) -> Iterator[Fault]:
    """Yield what is wrong with the spec of an object."""
    spec = item.get("spec") or {}
    yield from _below("spec", spec, FIELDS.get(kind, ANYTHING))
    if kind in ("ClusterQueue", "Cohort"):
        yield from _limits(kind, spec)
    if kind == "ClusterQueue":
        yield from _policies(spec)


def _below(where: str, value: Any, known: Any) -> Iterator[Fault]:
    """Yield the faults of a value and of everything in it."""
    if isinstance(value, list) and known is not ANYTHING:
        for number, each in enumerate(value):
            yield from _below(f"{where}[{number}]", each, known)
    elif isinstance(value, dict) and isinstance(known, dict):
        for name, inner in value.items():
            if name in known:
                yield from _below(f"{where}.{name}", inner, known[name])
                continue
            similar = typos.find_similar(str(name), known)
            remedy = f"write {similar}" if typos.is_typo(str(name), similar) else ""
            yield Fault(f"{where}.{name}", "no such field", remedy=remedy)
    elif isinstance(known, tuple) and known and value not in (None, "", *known):
        yield Fault(where, "no such value", str(value), f"write {' or '.join(known)}")


def _limits(kind: str, spec: Item) -> Iterator[Fault]:
    """Yield limits that a ClusterQueue or a Cohort can't have."""
    joined = any(spec.get(name) for name in ("cohort", "cohortName", "parent", "parentName"))
    above = "cohortName" if kind == "ClusterQueue" else "parentName"
    for i, group in enumerate(spec.get("resourceGroups") or ()):
        for j, flavor in enumerate(group.get("flavors") or ()):
            for k, row in enumerate(flavor.get("resources") or ()):
                where = f"spec.resourceGroups[{i}].flavors[{j}].resources[{k}]"
                for name in ("borrowingLimit", "lendingLimit"):
                    if row.get(name) is not None and not joined:
                        remedy = f"name the cohort in {above}, or leave the limit out"
                        yield Fault(f"{where}.{name}", "must be empty without a cohort", str(row[name]), remedy)
                lending = row.get("lendingLimit")
                if kind == "ClusterQueue" and lending is not None:
                    nominal = row.get("nominalQuota") or 0
                    if quantities.parse(lending) > quantities.parse(nominal):
                        remedy = f"write {nominal} or less"
                        yield Fault(f"{where}.lendingLimit", "exceeds the nominalQuota", str(lending), remedy)


def _policies(spec: Item) -> Iterator[Fault]:
    """Yield policies that contradict each other."""
    rules = spec.get("flavorFungibility") or {}
    if rules.get("preference") and (
        rules.get("whenCanBorrow") != "TryNextFlavor"
        or (rules.get("whenCanPreempt") or "TryNextFlavor") != "TryNextFlavor"
    ):
        yield Fault(
            "spec.flavorFungibility.preference",
            "needs both whenCanBorrow and whenCanPreempt to be TryNextFlavor",
            str(rules["preference"]),
            "write whenCanBorrow: TryNextFlavor and whenCanPreempt: TryNextFlavor",
        )
    preemption = spec.get("preemption") or {}
    borrowing = (preemption.get("borrowWithinCohort") or {}).get("policy") or "Never"
    if borrowing != "Never" and (preemption.get("reclaimWithinCohort") or "Never") == "Never":
        yield Fault(
            "spec.preemption.borrowWithinCohort.policy",
            "must be Never while reclaimWithinCohort is Never",
            str(borrowing),
            "write reclaimWithinCohort: LowerPriority or Any",
        )
