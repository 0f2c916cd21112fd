"""What the gating webhook may ask of the mirror: whose claims these are, and what is known of a pod's gang."""

import uuid
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from scheduler.claims import plugin_requests
from scheduler.cluster import claimed_resources, ownership, world
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.model import names, plugin_resources
from scheduler.objects import claims, device_classes, pods
from scheduler.workloads import identities, operators, outlines

CLAIM = "ResourceClaim"

IDS = uuid.UUID("6f0d3c9e-6f2b-5d0e-9d5a-0f1f6f5f9a11")
"""Namespace of decision ids (RFC 9562, version 5)."""


@dataclass(frozen=True, slots=True)
class _Claimed:
    """The extended resources that Muster plans: they can't be listed, since a class may be still to come."""

    holds: Callable[[str], bool]

    def __contains__(self, resource: object) -> bool:
        return isinstance(resource, str) and self.holds(resource)


@dataclass(slots=True, eq=False)
class WebhookLookup:
    """Answers from memory; changes nothing.

    Parameters
    ----------
    known : callable
        The world as it is now; None before it is synced.
    classes : mapping
        Device class of each extended resource that becomes a claim.
    """

    known: Callable[[], world.World | None]
    classes: Mapping[str, str] = field(default_factory=dict)

    def claimed_resources(self, node: str = "") -> Mapping[str, str]:
        """Return the extended resources that become claims, less those that a device plugin gives out on a node."""
        known = self.known()
        return self.classes if known is None else claimed_resources.listed(self.classes, node, known.live)

    def class_of(self, resource: str) -> str:
        """Return the class of the claim that a resource becomes although `classes` does not list it; "" for none."""
        known = self.known()
        if resource in self.classes:
            return ""
        return device_classes.implied(resource) if known is None else ownership.class_of(resource, known)

    def keeps_resource(self, namespace: str, resource: str) -> bool:
        """Return whether a resource stays on the pods of a namespace although `classes` lists it."""
        known = self.known()
        return known is not None and known.keeps_resource(namespace, resource)

    def plans_on_plugin(self, resource: str, scheduler: str) -> bool:
        """Return whether Muster chooses the node of a pod that keeps an extended resource."""
        known = self.known()
        if scheduler in ownership.OTHER_SCHEDULERS or not plugin_resources.is_accelerator(resource):
            return False
        return known is None or plugin_requests.is_left_to_plugin(
            resource, known.device_classes(), known.live.catalog()
        )

    def _is_planned(self, resource: str) -> bool:
        if plugin_resources.is_accelerator(resource):
            return True
        return resource in self.classes or ("/" in resource and bool(self.class_of(resource)))

    def limit_ranges(self, namespace: str) -> Sequence[JsonObject]:
        """Return the LimitRanges of a namespace."""
        known = self.known()
        return () if known is None else known.limit_ranges(namespace)

    def ours(self, namespace: str, kind: str, name: str) -> bool | None:
        """Return whether a claim or template asks for our devices; None where that is not known."""
        known = self.known()
        spec = _spec(known, namespace, kind, name) if known else None
        return None if known is None or spec is None else ownership.concerns(spec, known)

    def owned(self, namespace: str, kind: str, name: str) -> bool:
        """Return whether a claim or template is known to ask for devices that were handed to Muster."""
        known = self.known()
        spec = _spec(known, namespace, kind, name) if known else None
        return known is not None and spec is not None and ownership.asks_for_owned(spec, known)

    def gang(self, pod: Mapping[str, Any]) -> str:
        """Return the name of the pod's GangPlacement, "" while that is not known."""
        known = self.known()
        objects = outlines.NOTHING if known is None else known.gangs.objects
        identity = identities.gang_of(pods.read(pod), objects) if pod["metadata"].get("name") is not None else None
        return identity.name if identity is not None and identity.kind != "Pod" else ""

    def accompanies(self, pod: Mapping[str, Any]) -> bool:
        """Return whether a pod without claims waits until its gang has room."""
        known, read = self.known(), pods.read(pod)
        # PodGroups of Kubernetes wait by themselves.
        if known is None or read.scheduler in ownership.OTHER_SCHEDULERS or read.group:
            return False
        objects, claimed = known.gangs.objects, _Claimed(self._is_planned)
        identity = identities.gang_of(read, objects)
        return identity is not None and operators.of(identity).awaits_devices(identity, read, claimed, objects)

    def tenant(self, namespace: str, named: str = "") -> str:
        """Return the tenant of a pod that names one, or none, in a namespace."""
        known = self.known()
        return named or namespace if known is None else known.tenant(namespace, named)

    def only_tenant(self, namespace: str) -> str:
        """Return the tenant of all pods of a namespace, whatever they name; "" for none."""
        known = self.known()
        labels = known.store["namespaces"].get(("", namespace)) if known is not None else None
        return str((labels or {}).get(names.ONLY_TENANT, ""))

    def decision_id(self, pod: Mapping[str, Any], gang: str) -> str:
        """Return the id that all pods of a gang get, from whichever replica, or a new one for a lone pod.

        It is made of the owner and the gang's name: the pods of a gang are created within milliseconds, before any of
        them is seen here. A gang without an owner whose name is used again gets its old id, unless the user gives one.
        """
        if not gang:
            return uuid.uuid4().hex
        metadata = pod["metadata"]
        labelled = (each.owner_uid(metadata.get("labels") or {}) for each in operators.registry().gangs.values())
        owner = next(filter(None, labelled), "") or pods.controller(metadata).uid
        return shared_id(owner, metadata.get("namespace", ""), gang)


def _spec(known: world.World, namespace: str, kind: str, name: str) -> claims.Spec | None:
    if kind != CLAIM:
        template: claims.Spec | None = known.store["templates"].get((namespace, name))
        return template
    claim: claims.Claim | None = known.store["claims"].get((namespace, name))
    return claim.spec if claim else None


def shared_id(owner: str, namespace: str, gang: str) -> str:
    """Return the decision id of a gang, by the UID of the JobSet or controller that owns its pods."""
    return uuid.uuid5(IDS, f"{owner}/{namespace}/{gang}").hex
