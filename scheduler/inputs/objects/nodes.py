"""Parses a Node's allocatable resources, labels, taints and readiness."""

from collections.abc import Collection, Iterable
from dataclasses import dataclass, field, replace

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import names, nic_networks, node_constraints, plugin_resources, quantities
from scheduler.inputs.objects import images, node_selection, pod_resources

MAX_AMOUNT = pod_resources.MAX_AMOUNT >> 2
"""A node counts with at most this much of any resource, so that no oversized request fits, and sums fit in 64 bits."""

SHUTDOWN = "node.cloudprovider.kubernetes.io/shutdown"
"""The key of the taint with which the cloud controller manager marks an unready node whose machine is shut down."""


@dataclass(frozen=True, slots=True, order=True)
class Taint:
    """A node taint."""

    key: str
    value: str
    effect: str

    @property
    def plain(self) -> node_constraints.Taint:
        """Return the taint as a (key, value, effect) tuple."""
        return self.key, self.value, self.effect

    def __str__(self) -> str:
        return node_constraints.format_taint(self.plain)


@dataclass(frozen=True, slots=True)
class Node:
    """The fields of a Node that matter for placement.

    Attributes
    ----------
    version : str
        The resourceVersion. Equality ignores it, because kubelets update their node every few minutes.
    cpu_milli, memory_mib, max_pods : int
        Allocatable amounts.
    extended : tuple of (str, int)
        Allocatable extended resources (names with a "/"), sorted.
    resources : tuple of (str, int)
        Allocatable ephemeral storage and huge pages, in MiB, sorted.
    ready : bool
        Whether the Ready condition is True.
    taints : tuple of Taint
        NoSchedule and NoExecute taints, sorted.
    avoided : tuple of Taint
        PreferNoSchedule taints.
    features : tuple of str
        The kubelet's ``declaredFeatures``.
    is_deleted : bool
        The Node object was deleted, but may be recreated.
    accelerators : tuple of (str, int)
        Device-plugin capacity, which includes unhealthy devices, sorted.
    conditions : tuple of (type, status, reason)
        The conditions other than Ready, sorted.
    faults_cleared : str
        The value of the annotation `names.FAULTS_CLEARED`.
    image_names : frozenset of str
        The large images that the node has.
    ignored_signals : tuple of str
        The entries of the annotation `names.IGNORE_SIGNALS`.
    rail_patterns : tuple of str
        The entries of the annotation `names.RAILS`.
    silent : bool
        Whether the kubelet has stopped reporting, so that the Ready condition is Unknown.
    unreachable_since : str
        When Kubernetes gave a silent node the taint `node_selection.UNREACHABLE`, or "".
    ready_since : str
        When a ready node last became ready, or "".
    silent_since : str
        When Kubernetes noticed that the node is `silent`, or "".
    boot_id : str
        Changes whenever the machine is restarted.
    missing_labels : frozenset of str
        The keys in `labels` that the Node has lost, and that Muster remembers.
    """

    name: str
    uid: str = ""
    version: str = field(default="", compare=False)
    labels: tuple[tuple[str, str], ...] = ()
    cpu_milli: int = 0
    memory_mib: int = 0
    max_pods: int = 110
    extended: tuple[tuple[str, int], ...] = ()
    resources: tuple[tuple[str, int], ...] = ()
    unschedulable: bool = False
    ready: bool = True
    taints: tuple[Taint, ...] = ()
    deleting: bool = False
    avoided: tuple[Taint, ...] = ()
    features: tuple[str, ...] = ()
    is_deleted: bool = False
    accelerators: tuple[tuple[str, int], ...] = ()
    conditions: tuple[tuple[str, str, str], ...] = ()
    faults_cleared: str = ""
    image_names: frozenset[str] = frozenset()
    ignored_signals: tuple[str, ...] = ()
    rail_patterns: tuple[str, ...] = field(default=(), kw_only=True)
    created: str = field(default="", compare=False)
    silent: bool = False
    unreachable_since: str = ""
    ready_since: str = field(default="", compare=False)
    silent_since: str = field(default="", compare=False)
    boot_id: str = ""
    missing_labels: frozenset[str] = frozenset()

    @property
    def current_labels(self) -> dict[str, str]:
        """Return the labels that kube-scheduler and the kubelet see."""
        return {key: value for key, value in self.labels if key not in self.missing_labels}

    @property
    def away(self) -> bool:
        """Return whether the node is being deleted or is not ready, which also explains any missing ResourceSlices."""
        return self.deleting or not self.ready

    @property
    def out_of_service(self) -> bool:
        """Return whether an administrator has confirmed with a taint that the machine is off."""
        return any(taint.key == node_selection.OUT_OF_SERVICE[0] for taint in self.taints)

    @property
    def is_off(self) -> bool:
        """Return whether the node is silent, and an administrator or the cloud provider has confirmed that it is off."""
        return self.silent and (self.out_of_service or any(taint.key == SHUTDOWN for taint in self.taints))


def read(item: JsonObject) -> Node:
    """Parse a Node. An invalid field raises a ValueError that names the node and the field."""
    metadata, spec, status = item["metadata"], item.get("spec") or {}, item.get("status") or {}
    name, allocatable = metadata["name"], status.get("allocatable") or {}
    conditions = {
        each["type"]: (each["type"], each.get("status") or "", each.get("reason") or "")
        for each in status.get("conditions") or ()
    }
    readiness, notes = conditions.pop("Ready", ("", "", ""))[1], metadata.get("annotations") or {}
    ready, silent = readiness == "True", readiness == "Unknown"
    try:
        return Node(
            name=name,
            uid=metadata.get("uid", ""),
            version=metadata.get("resourceVersion", ""),
            labels=tuple(sorted((metadata.get("labels") or {}).items())),
            cpu_milli=_capped(quantities.parse_as_milli(allocatable.get("cpu", 0))),
            memory_mib=_capped(quantities.parse_as_mib(allocatable.get("memory", 0))),
            max_pods=_capped(int(quantities.parse(allocatable.get("pods", 110)))),
            extended=_extended(allocatable),
            resources=tuple(
                sorted(
                    (key, _capped(quantities.parse_as_mib(value)))
                    for key, value in allocatable.items()
                    if pod_resources.is_bytes(key)
                )
            ),
            unschedulable=bool(spec.get("unschedulable")),
            ready=ready,
            taints=_taints(spec, node_selection.BARRING),
            deleting="deletionTimestamp" in metadata,
            avoided=_taints(spec, (node_selection.ASKING,)),
            accelerators=plugin_resources.filter_accelerator_amounts(_extended(status.get("capacity") or {})),
            conditions=tuple(sorted(conditions.values())),
            faults_cleared=notes.get(names.FAULTS_CLEARED, ""),
            ignored_signals=tuple(notes.get(names.IGNORE_SIGNALS, "").replace(",", " ").split()),
            rail_patterns=nic_networks.parse_rail_patterns(notes.get(names.RAILS, "")),
            created=metadata.get("creationTimestamp") or "",
            image_names=images.of_node(status),
            features=tuple(status.get("declaredFeatures") or ()),
            silent=silent,
            unreachable_since=_tainted_at(spec, node_selection.UNREACHABLE) if silent else "",
            ready_since=_transition(status, "Ready") if ready else "",
            silent_since=_transition(status, "Ready") if silent else "",
            boot_id=(status.get("nodeInfo") or {}).get("bootID") or "",
        )
    except (TypeError, ValueError) as error:
        raise ValueError(f"node {name}: status.allocatable: {error}") from error


def missing(node: Node) -> Node | None:
    """Return a placeholder for a deleted Node that may be recreated, or None if it was already not ready or cordoned.

    If only the object was deleted, its pods keep running, and the kubelet registers the node again when it restarts.
    """
    return replace(node, deleting=True, is_deleted=True) if node.ready and not node.unschedulable else None


def closed(node: Node, opened: Iterable[Taint] = ()) -> str:
    """Return a short reason why a node is unschedulable for all pods, or "" if some pods can start on it.

    Parameters
    ----------
    opened : iterable of Taint
        Taints to ignore, because some pods tolerate them.
    """
    if node.deleting:
        return "was deleted" if node.is_deleted else "is being deleted"
    if not node.ready:
        return "is not ready"
    if node.unschedulable:
        return "is cordoned"
    barring = next((taint for taint in node.taints if taint not in opened), None)
    return f"has taint {barring}" if barring else ""


def opened(node: Node, tolerated: Iterable[node_constraints.Toleration]) -> tuple[Taint, ...]:
    """Return the node's taints that any of the tolerations matches, excluding lifecycle taints such as not-ready."""
    able = [taint for taint in node.taints if not taint.key.startswith(node_selection.LIFECYCLE)]
    return tuple(taint for taint in able if any(each.tolerates(taint.plain) for each in tolerated))


def entrance(node: Node) -> tuple[node_constraints.Taint, ...]:
    """Return the taints that a pod must tolerate to use an unschedulable node, or () if the node is being deleted.

    NoExecute lifecycle taints are omitted, because every pod tolerates them for a few minutes.
    """
    if node.deleting:
        return ()
    return tuple(
        sorted(
            {
                taint
                for taint in barring(node)
                if not (taint[0].startswith(node_selection.LIFECYCLE) and taint[2] == "NoExecute")
            }
        )
    )


def barring(node: Node) -> tuple[node_constraints.Taint, ...]:
    """Return a node's blocking taints, plus the taints that Kubernetes will add if it is cordoned or not ready."""
    unwell = (("unschedulable", node.unschedulable), ("not-ready", not node.ready))
    added = ((f"{node_selection.LIFECYCLE}{key}", "", "NoSchedule") for key, holds in unwell if holds)
    return (*(taint.plain for taint in node.taints), *added)


def _taints(spec: JsonObject, effects: Collection[str]) -> tuple[Taint, ...]:
    """Return the sorted taints of a node spec whose effect is in `effects`."""
    items = (item for item in spec.get("taints") or () if item.get("effect") in effects)
    return tuple(sorted(Taint(item["key"], item.get("value") or "", item["effect"]) for item in items))


def _tainted_at(spec: JsonObject, taint: node_constraints.Taint) -> str:
    own = (item for item in spec.get("taints") or () if (item["key"], "", item.get("effect")) == taint)
    return next((item.get("timeAdded") or "" for item in own), "")


def _transition(status: JsonObject, kind: str) -> str:
    own = (each for each in status["conditions"] if each["type"] == kind)
    return next((each.get("lastTransitionTime") or "" for each in own), "")


def _capped(amount: int) -> int:
    return min(amount, MAX_AMOUNT)


def _extended(allocatable: JsonObject) -> tuple[tuple[str, int], ...]:
    return tuple(
        sorted((name, _capped(int(quantities.parse(value)))) for name, value in allocatable.items() if "/" in name)
    )
