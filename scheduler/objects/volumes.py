"""PersistentVolumes, their claims and StorageClasses: on which nodes a volume can be used."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.model import node_admission, quantities
from scheduler.objects import node_selection

Terms = tuple[tuple[node_admission.Requirement, ...], ...]
"""One has to hold whole; () for every node."""

KINDS = ("volumeclaims", "volumes", "storageclasses")
"""The mirror's names of the objects that say which volume a pod gets."""

ZONES = ("topology.kubernetes.io/zone", "topology.kubernetes.io/region")
"""Labels of volumes that bind them to nodes with one of the values, which "__" sets apart."""

FORMER_ZONES = ("failure-domain.beta.kubernetes.io/zone", "failure-domain.beta.kubernetes.io/region")
"""Old volumes have these instead; kube-scheduler compares them with the `ZONES` of nodes that lack them."""

ZONE_LABELS = dict(zip((*ZONES, *FORMER_ZONES), ZONES * 2, strict=True))
"""All of them, each with the label that a node may have in its place."""

DEFAULT_CLASS = "storageclass.kubernetes.io/is-default-class"

FORMER_CLASS = "volume.beta.kubernetes.io/storage-class"
"""Annotation of volumes and claims that goes before the field."""

NO_PROVISIONER = "kubernetes.io/no-provisioner"
"""Of classes whose volumes an administrator has made beforehand."""

SELECTED_NODE = "volume.kubernetes.io/selected-node"
"""Annotation of claims."""

MIGRATED = {
    "kubernetes.io/aws-ebs": ("awsElasticBlockStore", "ebs.csi.aws.com"),
    "kubernetes.io/azure-disk": ("azureDisk", "disk.csi.azure.com"),
    "kubernetes.io/azure-file": ("azureFile", "file.csi.azure.com"),
    "kubernetes.io/cinder": ("cinder", "cinder.csi.openstack.org"),
    "kubernetes.io/gce-pd": ("gcePersistentDisk", "pd.csi.storage.gke.io"),
    "kubernetes.io/portworx-volume": ("portworxVolume", "pxd.portworx.com"),
    "kubernetes.io/vsphere-volume": ("vsphereVolume", "csi.vsphere.vmware.com"),
}
"""The field of a volume, and the storage driver that attaches it now, by the provisioner that Kubernetes had built in."""

TRANSLATED = ("awsElasticBlockStore", "cinder", "gcePersistentDisk", "vsphereVolume")
"""Of these fields, those whose former zone labels csi-translation-lib turns into the labels of the driver."""

INLINE = {
    "awsElasticBlockStore": "volumeID",
    "azureDisk": "diskURI",
    "cinder": "volumeID",
    "gcePersistentDisk": "pdName",
    "portworxVolume": "volumeID",
}
"""Fields of a pod's volume that kube-scheduler counts as attached, each with its field that names the disk."""

FOR_ONE_POD = "ReadWriteOncePod"

ONE_NODE = frozenset(("ReadWriteOnce", FOR_ONE_POD))
"""Access modes of volumes that are attached to one node at a time: disks, which are somewhere."""


@dataclass(frozen=True, slots=True)
class VolumeClaim:
    """A PersistentVolumeClaim; `volume` "" while it names none, `storage_class` None for the default one and "" for none.

    Attributes
    ----------
    mib : int
        The least size of its volume.
    selected : str
        The node for whose sake its volume is being made, "" for none; kube-scheduler takes no other.
    deleting : bool
        No further pod gets it.
    bound : bool
        The volume that it names, if it names one, is its own.
    raw : bool
        It wants a block device, and no file system.
    labels : tuple of Requirement
        What it asks of the labels of a volume that exists.
    attributes : str
        Its VolumeAttributesClass, "" for none: a volume has to have the same.
    owner : str
        UID of its controller, "" for none.
    """

    volume: str = ""
    storage_class: str | None = None
    mib: int = 0
    modes: frozenset[str] = frozenset()
    selected: str = ""
    deleting: bool = False
    bound: bool = True
    raw: bool = False
    labels: tuple[node_admission.Requirement, ...] = ()
    attributes: str = ""
    owner: str = ""


@dataclass(frozen=True, slots=True)
class AttachLimits:
    """How many volumes of each storage driver can be attached to a node, as its CSINode says; sorted.

    Attributes
    ----------
    drivers : tuple of str
        All drivers that are on the node, also those without a limit.
    """

    node: str
    most: tuple[tuple[str, int], ...] = ()
    drivers: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class VolumeAttachment:
    """A PersistentVolume that is attached to a node, or is about to be; `volume` is "" for one that a pod names inline."""

    node: str
    driver: str
    volume: str = ""


@dataclass(frozen=True, slots=True)
class StorageDriver:
    """A CSIDriver.

    Attributes
    ----------
    counted : bool
        It says how much storage is free, and wants pods where there is enough.
    expected : bool
        It wants no pod with its volumes on a node that has not registered it.
    """

    counted: bool = False
    expected: bool = False


@dataclass(frozen=True, slots=True)
class Volume:
    """A PersistentVolume, with the nodes that can use it.

    Attributes
    ----------
    driver : str
        Storage driver that attaches it; "" for none.
    free : bool
        No claim is bound to it.
    meant_for : str
        The only claim, as ``namespace/name``, that may be bound to it; "" for any.
    raw : bool
        It is a block device without a file system.
    affinity : Terms
        Its `nodes` without what its labels add.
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
        """Return those of the `ZONE_LABELS` that it has, each with its values."""
        return _zones(self.labels)

    def among(self, labelled: Collection[frozenset[str]]) -> Terms:
        """Return its `nodes` in a cluster whose nodes have these sets of the `ZONE_LABELS`."""
        zones = self.zones
        if not zones or not labelled:
            return self.nodes
        ways = {tuple(_in_zones(zones, keys, frozenset().union(*labelled))) for keys in labelled}
        return tuple(sorted((*term, *way) for term in self.affinity or ((),) for way in ways))

    def suits(self, key: str, claim: VolumeClaim, storage_class: str) -> bool:
        """Return whether a claim of a class can be bound to it; of one that it is meant for, class and labels don't count."""
        fits = self.mib >= claim.mib and (self.raw, self.attributes) == (claim.raw, claim.attributes)
        if not (self.free and fits and claim.modes <= self.modes):
            return False
        if self.meant_for:
            return self.meant_for == key
        return self.storage_class == storage_class and _holds(claim.labels, dict(self.labels))


@dataclass(frozen=True, slots=True)
class StorageClass:
    """A StorageClass, with the nodes for which it makes volumes.

    Attributes
    ----------
    waits : bool
        A claim is bound when its first pod has a node, not before.
    makes : bool
        It makes volumes, instead of taking those that exist.
    driver : str
        Storage driver of the volumes that it makes.
    uid : str
        Its parameters can only be mended by making it anew.
    """

    nodes: Terms = ()
    default: bool = False
    waits: bool = False
    makes: bool = True
    driver: str = ""
    uid: str = ""


@dataclass(frozen=True, slots=True)
class StorageCapacity:
    """How large a volume of a class can be on some nodes, as their storage driver says.

    Attributes
    ----------
    nodes : tuple of Requirement, or None
        What the labels of these nodes fulfil; None for no node.
    free_mib : int
        How large all new volumes can be together; 0 where the driver does not say.
    """

    storage_class: str
    mib: int = 0
    nodes: tuple[node_admission.Requirement, ...] | None = None
    free_mib: int = 0


def read_claim(item: JsonObject) -> VolumeClaim:
    """Project a PersistentVolumeClaim."""
    spec = item.get("spec") or {}
    size = ((spec.get("resources") or {}).get("requests") or {}).get("storage", 0)
    modes = frozenset(spec.get("accessModes") or ())
    selected = (item["metadata"].get("annotations") or {}).get(SELECTED_NODE) or ""
    volume, deleting = spec.get("volumeName") or "", "deletionTimestamp" in item["metadata"]
    bound = (item.get("status") or {}).get("phase") not in ("Pending", "Lost")
    return VolumeClaim(
        volume,
        _class(item),
        quantities.mib(size),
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
    """Project a PersistentVolume."""
    spec, phase = item.get("spec") or {}, (item.get("status") or {}).get("phase") or "Available"
    claim = spec.get("claimRef") or {}
    return Volume(
        nodes=_nodes(item),
        storage_class=_class(item) or "",
        mib=quantities.mib((spec.get("capacity") or {}).get("storage", 0)),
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
    """Return the CSI driver that has taken over a volume of a built-in kind; "" for other volumes."""
    return next((driver for field, driver in MIGRATED.values() if field in spec), "")


def _zones(labels: Iterable[tuple[str, str]]) -> dict[str, tuple[str, ...]]:
    """Return the values of a volume's `ZONE_LABELS`; kube-scheduler ignores a label of which one is empty."""
    split = ((key, tuple(sorted(value.split("__")))) for key, value in labels if key in ZONE_LABELS)
    return {key: values for key, values in split if all(values)}


def _in_zones(
    zones: Mapping[str, tuple[str, ...]], keys: frozenset[str], used: frozenset[str]
) -> Iterator[node_admission.Requirement]:
    """Yield what the zones of a volume ask of nodes that have some of the zone labels which the cluster uses."""
    if not keys:  # kube-scheduler takes a node without any for part of a cluster of one zone
        yield from (node_admission.Requirement(key, "DoesNotExist") for key in sorted(used or ZONES))
        return
    for key, values in zones.items():
        read = key if key in keys else ZONE_LABELS[key]
        if read != key and key in used:
            yield node_admission.Requirement(key, "DoesNotExist")
        yield node_admission.Requirement(read, "In", values)


def _class(item: JsonObject) -> str | None:
    """Return the StorageClass that a volume or a claim names, None for one that names none."""
    named: str | None = (item["metadata"].get("annotations") or {}).get(FORMER_CLASS)
    return (item.get("spec") or {}).get("storageClassName") if named is None else named


def _holds(requirements: tuple[node_admission.Requirement, ...], labels: Mapping[str, str]) -> bool:
    return all(requirement.holds(labels.get(requirement.key)) for requirement in requirements)


def _affinity(item: JsonObject) -> Terms:
    """Return the terms of a volume's nodes. kube-scheduler reads today's zone labels for some migrated ones."""
    spec = item.get("spec") or {}
    required = (spec.get("nodeAffinity") or {}).get("required") or {}
    keys = ZONE_LABELS if any(field in spec for field in TRANSLATED) else {}
    terms = (_term(term) for term in required.get("nodeSelectorTerms") or ())
    return tuple(sorted(tuple(replace(each, key=keys.get(each.key, each.key)) for each in term) for term in terms))


def _nodes(item: JsonObject) -> Terms:
    labels = _zones((item["metadata"].get("labels") or {}).items())
    labels = {key: labels[old] for key, old in zip(ZONES, FORMER_ZONES, strict=True) if old in labels} | labels
    zones = tuple(node_admission.Requirement(key, "In", labels[key]) for key in ZONES if key in labels)
    terms = _affinity(item)
    return tuple((*term, *zones) for term in terms or ((),)) if terms or zones else ()


def read_class(item: JsonObject) -> StorageClass:
    """Project a StorageClass."""
    terms = (
        tuple(
            node_admission.Requirement(expression["key"], "In", tuple(sorted(expression["values"])))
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
    """Project a CSIDriver."""
    spec = item.get("spec") or {}
    return StorageDriver(bool(spec.get("storageCapacity")), bool(spec.get("preventPodSchedulingIfMissing")))


def read_capacity(item: JsonObject) -> StorageCapacity:
    """Project a CSIStorageCapacity; the largest possible volume counts where the driver names it."""
    room, selector = item.get("maximumVolumeSize") or item.get("capacity") or 0, item.get("nodeTopology")
    nodes = None if selector is None else tuple(node_selection.label_requirements(selector))
    return StorageCapacity(
        item["storageClassName"], quantities.mib(room), nodes, quantities.mib(item.get("capacity") or 0)
    )


def read_limits(item: JsonObject) -> AttachLimits:
    """Project a CSINode."""
    drivers = (item.get("spec") or {}).get("drivers") or ()
    counts = {driver["name"]: (driver.get("allocatable") or {}).get("count") for driver in drivers}
    limits = tuple(sorted((name, int(most)) for name, most in counts.items() if most is not None))
    return AttachLimits(item["metadata"]["name"], limits, tuple(sorted(counts)))


def read_attachment(item: JsonObject) -> VolumeAttachment:
    """Project a VolumeAttachment."""
    spec = item["spec"]
    return VolumeAttachment(spec["nodeName"], spec["attacher"], spec["source"].get("persistentVolumeName") or "")


def inline_disks(spec: JsonObject) -> tuple[tuple[str, str], ...]:
    """Return the disks that a pod names without a claim and that count for the limit of its node, with their drivers."""
    own = [(field, volume[field]) for volume in spec.get("volumes") or () for field in volume if field in INLINE]
    drivers = dict(MIGRATED.values()) if own else {}
    return tuple(sorted({(f"{field}/{source.get(INLINE[field])}", drivers[field]) for field, source in own}))


def storage_class(name: str | None, known: Mapping[tuple[str, str], StorageClass]) -> tuple[str, StorageClass | None]:
    """Return the StorageClass of a name, the default one for None; None for one that is not known, and for the name ""."""
    for (_, called), storage in known.items():
        if called == name or (name is None and storage.default):
            return called, storage
    return name or "", None


def joined(nodes: node_admission.Admission, several: Sequence[Terms]) -> node_admission.Admission:
    """Return what is left of the nodes of a pod when all of its volumes have to be usable too."""
    selector, terms = set(nodes.selector), nodes.terms
    for each in several:
        if len(each) == 1:
            selector.update(each[0])
        elif each:
            terms = tuple(sorted({(*term, *other) for term in terms or ((),) for other in each}))
    return replace(nodes, selector=tuple(sorted(selector)), terms=terms)


def _term(term: JsonObject) -> Iterator[node_admission.Requirement]:
    for field in ("matchExpressions", "matchFields"):
        for expression in term.get(field) or ():
            values = tuple(sorted(expression.get("values") or ()))
            named = field == "matchFields"
            yield node_admission.Requirement(expression["key"], expression["operator"], values, field=named)
