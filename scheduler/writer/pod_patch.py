"""What a plan changes of a pod: the one node that it may run on, its rank and devices, and the gate."""

from collections.abc import Mapping, Sequence

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.model import names
from scheduler.objects import pods
from scheduler.workloads import plans


def release(pod: JsonDict, gang: str, planned: plans.PlannedPod, size: int = 1, domain: str = "") -> None:
    """Pin a pod of a gang of so many and take our gate off, in place.

    A pod that was never gated by us keeps its spec, which can't be changed any more: the taint of our devices keeps
    kube-scheduler from choosing others for it, and its allocated claims admit the planned node only.
    """
    spec, metadata = pod["spec"], pod["metadata"]
    notes = metadata.setdefault("annotations", {})
    notes.pop(names.PLANNED_NODE, None)
    notes.update(_annotations(planned, size) | _corrected(notes, domain))
    metadata.setdefault("labels", {})[names.GANG] = gang
    if gated(pod):
        ungate(pod)
        if planned.pinned:
            node(spec, planned.node)


def patch(pod: pods.Pod, gang: str, planned: plans.PlannedPod, size: int = 1, domain: str = "") -> JsonDict | None:
    """Return `release` as a merge patch of the version that is known; None where the pod has to be read for it.

    A merge patch replaces lists whole: the version makes sure that the other gates are still those that are known.
    """
    if names.GATE not in pod.gates or pod.affine or pod.node:
        return None
    spec: JsonDict = {"schedulingGates": [{"name": gate} for gate in pod.gates if gate != names.GATE]}
    if planned.pinned:
        node(spec, planned.node)
    labels = {names.GANG: gang}
    notes = _annotations(planned, size) | _corrected(pod.annotations, domain)
    metadata = {"uid": pod.uid, "resourceVersion": pod.version, "labels": labels, "annotations": notes}
    return {"metadata": metadata, "spec": spec}


def _annotations(planned: plans.PlannedPod, size: int) -> dict[str, str]:
    devices = ",".join(row.device for claim in planned.claims for row in claim.rows)
    rank = {names.PLANNED_RANK: str(planned.rank), names.PLANNED_SIZE: str(size)}
    group = {names.PLANNED_GROUP: planned.group_terms} if planned.group_terms else {}
    place = ({names.PLANNED_DEVICES: devices} if devices else {}) | (
        {} if planned.pinned else {names.PLANNED_NODE: planned.node}
    )
    return rank | place | group


def unplanned(pod: pods.Pod) -> JsonDict:
    """Return the merge patch that takes its place away from the known version of a pod without a pin."""
    notes = dict.fromkeys((names.PLANNED_RANK, names.PLANNED_SIZE, names.PLANNED_DEVICES, names.PLANNED_NODE))
    return {"metadata": {"uid": pod.uid, "resourceVersion": pod.version, "annotations": notes}}


def _corrected(notes: Mapping[str, str], domain: str) -> dict[str, str]:
    """Return the domain of the plan for a pod that names one: Kueue writes what its check said first into all later pods."""
    return {names.DOMAIN: domain} if domain and names.DOMAIN in notes else {}


def gated(pod: JsonDict) -> bool:
    """Return whether our gate is on a pod."""
    return any(gate["name"] == names.GATE for gate in pod["spec"].get("schedulingGates") or ())


def ungate(pod: JsonDict) -> None:
    """Take our gate off, in place."""
    gates = pod["spec"].get("schedulingGates") or ()
    pod["spec"]["schedulingGates"] = [gate for gate in gates if gate["name"] != names.GATE]


def avoid(spec: JsonDict, nodes: Sequence[str]) -> None:
    """Have a pod prefer other nodes than some, which the API allows while it is gated."""
    affinity = spec.setdefault("affinity", {}).setdefault("nodeAffinity", {})
    fields = [{"key": "metadata.name", "operator": "NotIn", "values": [name]} for name in nodes]
    wishes = affinity.setdefault("preferredDuringSchedulingIgnoredDuringExecution", [])
    # kube-scheduler scales the sums of weights, so a greater one would only drown the pod's own wishes.
    weight = max((wish["weight"] for wish in wishes), default=1)
    wishes.append({"weight": weight, "preference": {"matchFields": fields}})


def node(spec: JsonDict, name: str) -> None:
    """Let a pod run on one node only; terms that it has are narrowed, which the API allows while it is gated."""
    affinity = spec.setdefault("affinity", {}).setdefault("nodeAffinity", {})
    required = affinity.setdefault("requiredDuringSchedulingIgnoredDuringExecution", {})
    terms = required.get("nodeSelectorTerms") or ()
    field = {"key": "metadata.name", "operator": "In", "values": [name]}
    # An empty term matches no node. An addition would widen it, which the API refuses.
    narrowed = [
        {**term, "matchFields": [*(term.get("matchFields") or ()), field]} if any(term.values()) else term
        for term in terms
    ]
    required["nodeSelectorTerms"] = narrowed or [{"matchFields": [field]}]
