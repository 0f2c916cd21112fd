"""The state of pods, claims and nodes at one instant, and what of it must never be.

A gang with a member on a node is wrong while another member can't follow: it does not exist, not all its claims are
allocated, their devices are not on one node that exists, is Ready and takes pods, it was released without a pin to
that node, or the node has no room left for it beside the pods that are there or on their way. Two claims with one
device are always wrong. A gang of which a pod was deleted is over.

Pods that came while the webhook was down have no gate: each gets its node as soon as it has devices, and those of the
others follow. Tests wait for the whole gang then.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import names, quantities
from tests.live import teams

POD, CLAIM, NODE = "pod", "claim", "node"
NAMED_BY = ("jobset.sigs.k8s.io/jobset-name", "batch.kubernetes.io/job-name")
"""Labels of pods that say to which workload they belong, the outer one first."""


@dataclass(frozen=True, slots=True)
class Seen:
    """One object as it was from a revision on; `there` is False for its end."""

    revision: int
    kind: str
    there: bool
    item: JsonDict


@dataclass(slots=True)
class Instant:
    """Who exists, who has which devices, and which gangs are over."""

    sizes: Mapping[str, int]
    pods: dict[str, JsonDict] = field(default_factory=dict)
    claims: dict[str, JsonDict] = field(default_factory=dict)
    nodes: dict[str, JsonDict] = field(default_factory=dict)
    members: dict[str, set[str]] = field(default_factory=dict)
    over: set[str] = field(default_factory=set)
    held_back: set[str] = field(default_factory=set)

    def hear(self, change: Seen) -> None:
        """Take note of what has changed."""
        metadata = change.item["metadata"]
        known = {POD: self.pods, CLAIM: self.claims, NODE: self.nodes}[change.kind]
        key = metadata["name"] if change.kind == NODE else metadata["uid"]
        if change.there:
            known[key] = change.item
        else:
            known.pop(key, None)
        if change.kind == POD and gated(change.item):
            self.held_back.add(key)
        gang = gang_of(change.item) if change.kind == POD else ""
        if gang:
            self.members.setdefault(gang, set()).add(key)
            if not change.there or "deletionTimestamp" in metadata:
                self.over.add(gang)

    def faults(self, revision: int) -> Iterator[str]:
        """Yield what is wrong now."""
        for gang in sorted(self.members.keys() - self.over):
            members = [self.pods[uid] for uid in sorted(self.members[gang])]
            bound = [member for member in members if member["spec"].get("nodeName")]
            if not bound:
                continue
            text = f"revision {revision}: {len(bound)} pods of {gang} have nodes"
            missing = self._size(members[0], gang) - len(members)
            if missing > 0:
                yield f"{text}, {missing} do not exist"
            for member in members:
                why = "" if member["spec"].get("nodeName") else self._impossible(member)
                if why:
                    yield f"{text}, {member['metadata']['name']} {why}"
        given = [row for claim in self.claims.values() for row in teams.allocated(claim)]
        if len(given) != len(set(given)):
            twice = sorted({row for row in given if given.count(row) > 1})
            yield f"revision {revision}: in two claims: {', '.join(twice[:4])}"

    def _size(self, pod: JsonDict, gang: str) -> int:
        size = (pod["metadata"].get("annotations") or {}).get(names.GANG_SIZE)
        return self.sizes[gang] if size is None else int(size)

    def _impossible(self, pod: JsonDict) -> str:
        """Return why a pod without a node will never get one; "" where it can."""
        own = [claim for claim in self.claims.values() if owner(claim) == pod["metadata"]["uid"]]
        if len(own) < len(pod["spec"].get("resourceClaims") or ()) or not all(map(teams.allocated, own)):
            return "has no devices" if pod["metadata"]["uid"] in self.held_back else ""
        pools = {row.partition("/")[0] for claim in own for row in teams.allocated(claim)}
        if len(pools) != 1:
            return f"has devices of {', '.join(sorted(pools))}"
        [name] = pools
        node = self.nodes.get(name)
        if node is None or not takes_pods(node):
            return f"has devices of {name}, which {'takes no pods' if node else 'is no node'}"
        let_go = pod["metadata"]["uid"] in self.held_back and not gated(pod)
        if let_go and pinned(pod) != {name}:  # a pod that came while the webhook was down can't be pinned any more
            return f"has devices of {name} and may run on {', '.join(sorted(pinned(pod))) or 'any node'}"
        return self._no_room(name, node)

    def _no_room(self, name: str, node: JsonDict) -> str:
        """Return what a node lacks for the pods that are on it or on their way."""
        allocatable = node["status"]["allocatable"]
        here = [pod for pod in self.pods.values() if name in (pod["spec"].get("nodeName"), *pinned(pod)) and runs(pod)]
        for resource in ("cpu", "memory"):
            wanted = sum(quantities.parse(row.get(resource, 0)) for pod in here for row in requests(pod))
            if wanted > quantities.parse(allocatable[resource]):
                return f"has devices of {name}, whose {resource} is not enough"
        return f"has devices of {name}, which is full" if len(here) > int(allocatable["pods"]) else ""


def gang_of(pod: JsonDict) -> str:
    """Return the gang to which a pod says it belongs; "" for none."""
    labels, notes = pod["metadata"].get("labels") or {}, pod["metadata"].get("annotations") or {}
    workloads = [notes.get(names.GANG_NAME), *(labels.get(label) for label in NAMED_BY)]
    return next((workload for workload in workloads if workload), "")


def owner(claim: JsonDict) -> str:
    return str((claim["metadata"].get("ownerReferences") or [{"uid": ""}])[0]["uid"])


def takes_pods(node: JsonDict) -> bool:
    conditions = {condition["type"]: condition["status"] for condition in node["status"].get("conditions") or ()}
    return conditions.get("Ready") == "True" and not node["spec"].get("unschedulable")


def gated(pod: JsonDict) -> bool:
    """Return whether Muster still holds a pod back: it is pinned in the moment in which it is released."""
    if pod["spec"].get("schedulerName") == names.SCHEDULER:
        return not pod["spec"].get("nodeName")
    return any(gate["name"] == names.GATE for gate in pod["spec"].get("schedulingGates") or ())


def pinned(pod: JsonDict) -> set[str]:
    """Return the nodes to which a pod's affinity holds it, or its claim without a pin; empty where it may run anywhere."""
    if planned := (pod["metadata"].get("annotations") or {}).get(names.PLANNED_NODE):
        return {planned}
    affinity = (pod["spec"].get("affinity") or {}).get("nodeAffinity") or {}
    required = affinity.get("requiredDuringSchedulingIgnoredDuringExecution") or {}
    terms = [_names(term) for term in required.get("nodeSelectorTerms") or ()]
    return set().union(*terms) if terms and all(terms) else set()


def _names(term: JsonDict) -> set[str]:
    fields = [
        selector
        for selector in term.get("matchFields") or ()
        if selector["key"] == "metadata.name" and selector["operator"] == "In"
    ]
    return {name for selector in fields for name in selector["values"]}


def runs(pod: JsonDict) -> bool:
    return (pod.get("status") or {}).get("phase") not in ("Succeeded", "Failed")


def requests(pod: JsonDict) -> list[JsonDict]:
    return [(container.get("resources") or {}).get("requests") or {} for container in pod["spec"]["containers"]]
