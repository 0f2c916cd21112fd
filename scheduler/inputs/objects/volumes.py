"""Parses storage objects to determine which nodes can use a volume."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import node_constraints, quantities
from scheduler.inputs.objects import node_selection

type Terms = tuple[tuple[node_constraints.Requirement, ...], ...]
"""Node selector terms: a node must meet all requirements of at least one term. () matches every node."""

KINDS = ("volumeclaims", "volumes", "storageclasses")
"""The kinds in the informer store whose objects determine which volume a pod gets."""

ZONES = ("topology.kubernetes.io/zone", "topology.kubernetes.io/region")
"""Volume labels that restrict a volume to nodes with one of the label's values, which are separated by "__"."""

FORMER_ZONES = ("failure-domain.beta.kubernetes.io/zone", "failure-domain.beta.kubernetes.io/region")
"""Deprecated zone labels on old volumes. For nodes without them, kube-scheduler compares the `ZONES` labels instead."""

ZONE_LABELS = dict(zip((*ZONES, *FORMER_ZONES), ZONES * 2, strict=True))
"""Maps every zone or region label, current or deprecated, to its current equivalent."""

DEFAULT_CLASS = "storageclass.kubernetes.io/is-default-class"

FORMER_CLASS = "volume.beta.kubernetes.io/storage-class"
"""The legacy annotation on volumes and claims that overrides ``storageClassName``."""

NO_PROVISIONER = "kubernetes.io/no-provisioner"
"""The provisioner of StorageClasses whose volumes are provisioned statically."""

SELECTED_NODE = "volume.kubernetes.io/selected-node"
"""The PersistentVolumeClaim annotation that names the node for which a volume is being provisioned."""

MIGRATED = {
    "kubernetes.io/aws-ebs": ("awsElasticBlockStore", "ebs.csi.aws.com"),
    "kubernetes.io/azure-disk": ("azureDisk", "disk.csi.azure.com"),
    "kubernetes.io/azure-file": ("azureFile", "file.csi.azure.com"),
    "kubernetes.io/cinder": ("cinder", "cinder.csi.openstack.org"),
    "kubernetes.io/gce-pd": ("gcePersistentDisk", "pd.csi.storage.gke.io"),
    "kubernetes.io/portworx-volume": ("portworxVolume", "pxd.portworx.com"),
    "kubernetes.io/vsphere-volume": ("vsphereVolume", "csi.vsphere.vmware.com"),
}
"""Maps each in-tree provisioner to its volume source field and the CSI driver that replaced it."""

TRANSLATED = ("awsElasticBlockStore", "cinder", "gcePersistentDisk", "vsphereVolume")
"""The in-tree volume sources whose deprecated zone labels csi-translation-lib converts to the CSI driver's labels."""

INLINE = {
    "awsElasticBlockStore": "volumeID",
    "azureDisk": "diskURI",
    "cinder": "volumeID",
    "gcePersistentDisk": "pdName",
    "portworxVolume": "volumeID",
}
"""Inline volume sources that count against a node's attach limit, each with the field that identifies the disk."""

FOR_ONE_POD = "ReadWriteOncePod"

ONE_NODE = frozenset(("ReadWriteOnce", FOR_ONE_POD))
"""The access modes of volumes that attach to one node at a time, typically disks in a fixed location."""


@dataclass(frozen=True, slots=True)
class VolumeClaim:
    """A parsed PersistentVolumeClaim.

    Attributes
    ----------
    volume : str
        The ``volumeName``, or "".
    storage_class : str or None
        None means the default class, and "" means no class.
    mib : int
        The requested size.
    selected : str
        The node for which the volume is being provisioned, or "". kube-scheduler accepts no other node.
    deleting : bool
        The claim is being deleted, so no new pod can use it.
    bound : bool
        The phase is neither Pending nor Lost.
    raw : bool
        The claim requests a raw block device.
    labels : tuple of Requirement
        The label selector for existing volumes.
    attributes : str
        The VolumeAttributesClass, or "". A volume must have the same one.
    owner : str
        The UID of the controlling owner, or "".
    """

    volume: str = ""
    storage_class: str | None = None
    mib: int = 0
    modes: frozenset[str] = frozenset()
    selected: str = ""
    deleting: bool = False
    bound: bool = True
    raw: bool = False
    labels: tuple[node_constraints.Requirement, ...] = ()
    attributes: str = ""
    owner: str = ""

    @property
    def is_for_one_node(self) -> bool:
        """Whether its volume can be attached to only one node at a time."""
        return self.modes.isdisjoint(("ReadWriteMany", "ReadOnlyMany"))


@dataclass(frozen=True, slots=True)
class AttachLimits:
    """A node's volume attach limits from its CSINode.

    Attributes
    ----------
    most : tuple of (str, int)
        The limit of each CSI driver that has one, sorted.
    drivers : tuple of str
        All drivers on the node, including drivers without a limit.
    """

    node: str
    most: tuple[tuple[str, int], ...] = ()
    drivers: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class VolumeAttachment:
    """A volume that is attached, or being attached, to a node. `volume` is "" for an inline volume."""

    node: str
    driver: str
    volume: str = ""


@dataclass(frozen=True, slots=True)
class StorageDriver:
    """A parsed CSIDriver.

    Attributes
    ----------
    counted : bool
        ``storageCapacity``: pods must go to nodes where the driver reports enough free storage.
    expected : bool
        ``preventPodSchedulingIfMissing``: pods must go to nodes where the driver is registered.
    """

    counted: bool = False
    expected: bool = False


@dataclass(frozen=True, slots=True)
class Volume:
    """A parsed PersistentVolume, with the nodes that can use it.

    Attributes
    ----------
    driver : str
        The CSI driver that attaches the volume, or "".
    free : bool
        No claim is bound to the volume.
    meant_for : str
        The ``claimRef`` as ``namespace/name``, or "" if any claim may bind.
    raw : bool
        The volume is a raw block device.
    affinity : Terms
        The node affinity alone. `nodes` also includes the zone labels.
    """

    nodes: Terms = ()
    storage_class: str = ""
    mib: int = 0
    modes: frozenset[str] = frozenset()
    free: bool = False
    meant_for: str = ""
    driver: str = ""
    raw: bool = False
    labels: tuple[tuple[str, str], ...] = ()
    attributes: str = ""
    affinity: Terms = ()

    @property
    def zones(self) -> dict[str, tuple[str, ...]]:
        """Return the volume's zone and region labels, each split into its allowed values."""
        return _zones(self.labels)

    def among(self, labelled: Collection[frozenset[str]]) -> Terms:
        """Return the volume's node selector terms, adapted to the combinations of zone label keys that the nodes have."""
        zones = self.zones
        if not zones or not labelled:
            return self.nodes
        zone_terms = {tuple(_in_zones(zones, keys, frozenset().union(*labelled))) for keys in labelled}
        return tuple(sorted((*term, *zone_term) for term in self.affinity or ((),) for zone_term in zone_terms))

    def suits(self, key: str, claim: VolumeClaim, storage_class: str) -> bool:
        """Return whether a claim can bind to this volume. If ``claimRef`` names the claim, class and labels are ignored."""
        fits = self.mib >= claim.mib and (self.raw, self.attributes) == (claim.raw, claim.attributes)
        if not (self.free and fits and claim.modes <= self.modes):
            return False
        if self.meant_for:
            return self.meant_for == key
        return self.storage_class == storage_class and _holds(claim.labels, dict(self.labels))


@dataclass(frozen=True, slots=True)
class StorageClass:
    """A parsed StorageClass. `nodes` holds its ``allowedTopologies``.

    Attributes
    ----------
    waits : bool
        The binding mode is WaitForFirstConsumer.
    makes : bool
        The class provisions volumes dynamically.
    driver : str
        The CSI driver of the provisioned volumes.
    uid : str
        Detects that the class was recreated, which is the only way to fix its parameters.
    """

    nodes: Terms = ()
    default: bool = False
    waits: bool = False
    makes: bool = True
    driver: str = ""
    uid: str = ""


@dataclass(frozen=True, slots=True)
class StorageCapacity:
    """A parsed CSIStorageCapacity: the largest volume of a class that can be provisioned for a set of nodes.

    Attributes
    ----------
    nodes : tuple of Requirement, or None
        The node label selector. None matches no node.
    free_mib : int
        The total capacity for new volumes, or 0 if the driver does not report it.
    """

    storage_class: str
    mib: int = 0
    nodes: tuple[node_constraints.Requirement, ...] | None = None
    free_mib: int = 0


def read_claim(item: JsonObject) -> VolumeClaim:
    spec = item.get("spec") or {}
    size = ((spec.get("resources") or {}).get("requests") or {}).get("storage", 0)
    modes = frozenset(spec.get("accessModes") or ())
    selected = (item["metadata"].get("annotations") or {}).get(SELECTED_NODE) or ""
    volume, deleting = spec.get("volumeName") or "", "deletionTimestamp" in item["metadata"]
    bound = (item.get("status") or {}).get("phase") not in ("Pending", "Lost")
    return VolumeClaim(
        volume,
        _class(item),
        quantities.parse_as_mib(size),
        modes,
        selected,
        deleting,
        bound,
        raw=spec.get("volumeMode") == "Block",
        labels=tuple(node_selection.label_requirements(spec.get("selector") or {})),
        attributes=spec.get("volumeAttributesClassName") or "",
        owner=next(
            (each["uid"] for each in item["metadata"].get("ownerReferences") or () if each.get("controller")), ""
        ),
    )


def read_volume(item: JsonObject) -> Volume:
    spec, phase = item.get("spec") or {}, (item.get("status") or {}).get("phase") or "Available"
    claim = spec.get("claimRef") or {}
    return Volume(
        nodes=_nodes(item),
        storage_class=_class(item) or "",
        mib=quantities.parse_as_mib((spec.get("capacity") or {}).get("storage", 0)),
        modes=frozenset(spec.get("accessModes") or ()),
        free=phase == "Available" and "deletionTimestamp" not in item["metadata"],
        meant_for=f"{claim.get('namespace', '')}/{claim['name']}" if claim.get("name") else "",
        driver=(spec.get("csi") or {}).get("driver") or _migrated_driver(spec),
        raw=spec.get("volumeMode") == "Block",
        labels=tuple(sorted((item["metadata"].get("labels") or {}).items())),
        attributes=spec.get("volumeAttributesClassName") or "",
        affinity=_affinity(item),
    )


def _migrated_driver(spec: JsonObject) -> str:
    """Return the CSI driver that replaces a volume's in-tree plugin, or "" if the volume is not in-tree."""
    return next((driver for field, driver in MIGRATED.values() if field in spec), "")


def _zones(labels: Iterable[tuple[str, str]]) -> dict[str, tuple[str, ...]]:
    """Split a volume's zone labels into their values. Like kube-scheduler, ignore a label that contains an empty value."""
    split = ((key, tuple(sorted(value.split("__")))) for key, value in labels if key in ZONE_LABELS)
    return {key: values for key, values in split if all(values)}


def _in_zones(
    zones: Mapping[str, tuple[str, ...]], keys: frozenset[str], used: frozenset[str]
) -> Iterator[node_constraints.Requirement]:
    """Yield the requirements that a volume's `zones` impose on nodes that have exactly the zone label `keys`.

    `used` contains every zone label key that occurs on any node.
    """
    if not keys:  # kube-scheduler assumes that a node without zone labels is in a single-zone cluster
        yield from (node_constraints.Requirement(key, "DoesNotExist") for key in sorted(used or ZONES))
        return
    for key, values in zones.items():
        read = key if key in keys else ZONE_LABELS[key]
        if read != key and key in used:
            yield node_constraints.Requirement(key, "DoesNotExist")
        yield node_constraints.Requirement(read, "In", values)


def _class(item: JsonObject) -> str | None:
    """Return the StorageClass name of a volume or claim, preferring the legacy annotation, or None if it is unset."""
    named: str | None = (item["metadata"].get("annotations") or {}).get(FORMER_CLASS)
    return (item.get("spec") or {}).get("storageClassName") if named is None else named


def _holds(requirements: tuple[node_constraints.Requirement, ...], labels: Mapping[str, str]) -> bool:
    return all(requirement.matches_value(labels.get(requirement.key)) for requirement in requirements)


def _affinity(item: JsonObject) -> Terms:
    """Parse a volume's node affinity. Like kube-scheduler, translate deprecated zone keys for some CSI-migrated volumes."""
    spec = item.get("spec") or {}
    required = (spec.get("nodeAffinity") or {}).get("required") or {}
    keys = ZONE_LABELS if any(field in spec for field in TRANSLATED) else {}
    terms = (_term(term) for term in required.get("nodeSelectorTerms") or ())
    return tuple(sorted(tuple(replace(each, key=keys.get(each.key, each.key)) for each in term) for term in terms))


def _nodes(item: JsonObject) -> Terms:
    labels = _zones((item["metadata"].get("labels") or {}).items())
    labels = {key: labels[old] for key, old in zip(ZONES, FORMER_ZONES, strict=True) if old in labels} | labels
    zones = tuple(node_constraints.Requirement(key, "In", labels[key]) for key in ZONES if key in labels)
    terms = _affinity(item)
    return tuple((*term, *zones) for term in terms or ((),)) if terms or zones else ()


def read_class(item: JsonObject) -> StorageClass:
    terms = (
        tuple(
            node_constraints.Requirement(expression["key"], "In", tuple(sorted(expression["values"])))
            for expression in term.get("matchLabelExpressions") or ()
        )
        for term in item.get("allowedTopologies") or ()
    )
    default = (item["metadata"].get("annotations") or {}).get(DEFAULT_CLASS) == "true"
    provisioner = item.get("provisioner") or ""
    return StorageClass(
        tuple(sorted(terms)),
        default,
        waits=item.get("volumeBindingMode") == "WaitForFirstConsumer",
        makes=provisioner != NO_PROVISIONER,
        driver=MIGRATED.get(provisioner, ("", provisioner))[1],
        uid=item["metadata"].get("uid", ""),
    )


def read_driver(item: JsonObject) -> StorageDriver:
    spec = item.get("spec") or {}
    return StorageDriver(bool(spec.get("storageCapacity")), bool(spec.get("preventPodSchedulingIfMissing")))


def read_capacity(item: JsonObject) -> StorageCapacity:
    """Parse a CSIStorageCapacity. The size limit is ``maximumVolumeSize`` if set, and ``capacity`` otherwise."""
    capacity, selector = item.get("maximumVolumeSize") or item.get("capacity") or 0, item.get("nodeTopology")
    nodes = None if selector is None else tuple(node_selection.label_requirements(selector))
    return StorageCapacity(
        item["storageClassName"],
        quantities.parse_as_mib(capacity),
        nodes,
        quantities.parse_as_mib(item.get("capacity") or 0),
    )


def read_limits(item: JsonObject) -> AttachLimits:
    """Parse the volume attach limits from a CSINode."""
    drivers = (item.get("spec") or {}).get("drivers") or ()
    counts = {driver["name"]: (driver.get("allocatable") or {}).get("count") for driver in drivers}
    limits = tuple(sorted((name, int(most)) for name, most in counts.items() if most is not None))
    return AttachLimits(item["metadata"]["name"], limits, tuple(sorted(counts)))


def read_attachment(item: JsonObject) -> VolumeAttachment:
    spec = item["spec"]
    return VolumeAttachment(spec["nodeName"], spec["attacher"], spec["source"].get("persistentVolumeName") or "")


def inline_disks(spec: JsonObject) -> tuple[tuple[str, str], ...]:
    """Return (disk, CSI driver) for a pod's inline volumes that count against the node's attach limit."""
    own = [(field, volume[field]) for volume in spec.get("volumes") or () for field in volume if field in INLINE]
    drivers = dict(MIGRATED.values()) if own else {}
    return tuple(sorted({(f"{field}/{source.get(INLINE[field])}", drivers[field]) for field, source in own}))


def storage_class(name: str | None, known: Mapping[tuple[str, str], StorageClass]) -> tuple[str, StorageClass | None]:
    """Look up a StorageClass, or the default class if `name` is None. Return its name and the class, or None if not found."""
    for (_, called), storage in known.items():
        if called == name or (name is None and storage.default):
            return called, storage
    return name or "", None


def joined(nodes: node_constraints.NodeConstraints, several: Sequence[Terms]) -> node_constraints.NodeConstraints:
    """Intersect a pod's node constraints with the node selector terms of each of its volumes."""
    selector, terms = set(nodes.selector), nodes.terms
    for each in several:
        if len(each) == 1:
            selector.update(each[0])
        elif each:
            terms = tuple(sorted({(*term, *other) for term in terms or ((),) for other in each}))
    return replace(nodes, selector=tuple(sorted(selector)), terms=terms)


def _term(term: JsonObject) -> Iterator[node_constraints.Requirement]:
    for field in ("matchExpressions", "matchFields"):
        for expression in term.get(field) or ():
            values = tuple(sorted(expression.get("values") or ()))
            named = field == "matchFields"
            yield node_constraints.Requirement(expression["key"], expression["operator"], values, field=named)
