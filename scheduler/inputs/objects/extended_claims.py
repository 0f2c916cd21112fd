"""Rewrites extended resource requests such as `nvidia.com/gpu: 8` into claims, so that Muster can pick exact devices.

kube-scheduler can create such claims too, but it also chooses the devices, and its claims do not tolerate Muster's
ownership taint.

The claims use templates with generated names (`template_name`). These need not exist yet: the leader creates each
template that a waiting pod references.
"""

import itertools
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import msgspec

from scheduler.core.model import names, plugin_resources, quantities
from scheduler.core.model.claims import MILLI, NICS_PER_GPU

type Spec = dict[str, Any]
type Operation = dict[str, Any]

MOST = 128
"""The maximum device count of one request. A claim has at most 32 requests with 128 devices in total."""

PER_GPU = ":per-gpu"
"""The suffix of a DeviceClass for which any amount of the resource means the NICs of the pod's GPUs."""

BESIDE_GPUS = ":beside-gpus"
"""The suffix of another driver's DeviceClass. kube-scheduler can serve it, so only a pod with other claims is converted."""


class Unclaimable(ValueError):
    """An extended resource quantity cannot be expressed as a claim."""


def class_of(target: str) -> str:
    """Return the DeviceClass of what a resource is converted to: ``CLASS``, ``CLASS:MILLI``, or with a suffix above."""
    return target.partition(":")[0]


def is_for_nics(resource: str, target: str) -> bool:
    """Return whether a conversion is for NICs, or for other devices that belong beside a pod's GPUs."""
    is_named_so = any(map(plugin_resources.suggests_nics, (resource, class_of(target))))
    return target.endswith((PER_GPU, BESIDE_GPUS)) or (
        is_named_so and not plugin_resources.is_accelerator_resource(resource)
    )


def per_gpu_classes(targets: Iterable[str]) -> frozenset[str]:
    """Return the DeviceClasses of those conversions that mean the NICs of a pod's GPUs."""
    return frozenset(class_of(target) for target in targets if target.endswith(PER_GPU))


def template_name(count: int, device_class: str) -> str:
    """Return the name of the template for `count` devices of a class, or for as many shares of ``CLASS:MILLI``."""
    if device_class.endswith(PER_GPU):
        return f"muster-1xgpu-{class_of(device_class)}"
    name, _, milli = device_class.removesuffix(BESIDE_GPUS).partition(":")
    return f"muster-{count}x{milli}m-{name}" if milli else f"muster-{count}-{name}"


def is_per_gpu_template(name: str) -> bool:
    """Return whether a template stands for the NICs of a pod's GPUs."""
    match = names.CLAIM_TEMPLATE.fullmatch(name)
    return match is not None and bool(match["per_gpu"])


def template(name: str) -> dict[str, Any] | None:
    """Build the ResourceClaimTemplate manifest for a name from `template_name`. Return None for any other name."""
    match = names.CLAIM_TEMPLATE.fullmatch(name)
    if match is None:
        return None
    exactly: dict[str, Any] = {"deviceClassName": match["device_class"], "count": int(match["count"])}
    if match["milli"]:
        exactly["capacity"] = {"requests": {MILLI: match["milli"]}}
    request = {"name": NICS_PER_GPU if match["per_gpu"] else "devices", "exactly": exactly}
    return {
        "apiVersion": "resource.k8s.io/v1",
        "kind": "ResourceClaimTemplate",
        "metadata": {"name": name, "labels": {"app.kubernetes.io/managed-by": "muster-scheduler"}},
        "spec": {"spec": {"devices": {"requests": [request]}}},
    }


FOR_GOOD = 1 << 30


@dataclass(frozen=True, slots=True)
class _Claim:
    """A generated claim, with the index of the init container from which its devices are in use.

    A sidecar uses its devices from its own index onward. For regular containers, the index is `FOR_GOOD`.
    """

    name: str
    count: int
    busy_from: int


@dataclass(slots=True)
class _Rewriting:
    """Rewrites one pod spec in place, replacing extended resources with claims."""

    spec: Spec
    classes: Mapping[str, str]
    limited: Collection[str]

    def run(self) -> Iterator[Operation]:
        """Rewrite the spec, and yield the equivalent JSON patch operations."""
        claimed: dict[str, list[_Claim]] = {}
        for place, container in enumerate(self.spec.get("containers") or ()):
            yield from self._container("containers", place, container, claimed)
        initial = list(enumerate(self.spec.get("initContainers") or ()))
        for place, container in initial:
            if container.get("restartPolicy") == "Always":  # a sidecar
                yield from self._container("initContainers", place, container, claimed)
        for place, container in initial:
            if container.get("restartPolicy") != "Always":
                yield from self._container("initContainers", place, container, claimed, before=True)
        if claimed:
            yield {"op": "add", "path": "/spec/resourceClaims", "value": self.spec["resourceClaims"]}

    def _container(
        self,
        field: str,
        place: int,
        container: Spec,
        claimed: dict[str, list[_Claim]],
        before: bool = False,
    ) -> Iterator[Operation]:
        """Replace one container's extended resources with claims, and yield the JSON patch operation.

        A plain init container (`before`) reuses the idle claims of later containers, and gets a new claim only for the
        excess. A container that got claims in an earlier webhook call gets no more: its resource is just a reapplied
        LimitRange default.
        """
        wanted = {
            resource: count for resource in self.classes if (count := self._taken(container, resource, field, place))
        }
        if not wanted:
            return
        claims = container["resources"].setdefault("claims", [])
        had = {claim["name"] for claim in claims}
        for resource, count in wanted.items():
            ours = list(self._ours(self.classes[resource]))
            if not had.isdisjoint(ours):
                continue
            theirs = claimed.setdefault(resource, [])
            if self.classes[resource].endswith(PER_GPU):  # All containers of the pod use one such claim.
                had.add(name := ours[0] if ours else self._add_claim(1, resource))
                claims.append({"name": name})
                continue
            lent = _lent([claim for claim in theirs if claim.busy_from > place], count) if before else []
            claims.extend({"name": claim.name} for claim in lent)
            missing = count - sum(claim.count for claim in lent)
            if missing > 0:
                name = self._add_claim(missing, resource)
                claims.append({"name": name})
                theirs.append(_Claim(name, missing, place if field == "initContainers" and not before else FOR_GOOD))
        yield {"op": "add", "path": f"/spec/{field}/{place}/resources", "value": container["resources"]}

    def _taken(self, container: Spec, resource: str, field: str, place: int) -> int:
        """Remove a resource from a container, or set it to 0 if it is in `limited`, and return the previous count."""
        resources = container.get("resources") or {}
        holders = [amounts for part in ("limits", "requests") if resource in (amounts := resources.get(part) or {})]
        if not holders:
            return 0
        amount = holders[0][resource]
        for amounts in holders:
            if resource in self.limited:
                amounts[resource] = "0"
            else:
                del amounts[resource]
        where = f"spec.{field}[{place}].resources: {resource}"
        try:
            milli = quantities.parse_as_milli(amount)
        except ValueError as error:
            raise Unclaimable(f"{where}: {error}") from None
        if milli % 1000 or milli < 0 or (milli // 1000 > MOST and not self.classes[resource].endswith(PER_GPU)):
            raise Unclaimable(f"{where} must be a whole number up to {MOST}, got {amount}")
        return milli // 1000

    def _ours(self, device_class: str) -> Iterator[str]:
        """Yield the names of the pod's claims that were already generated for a DeviceClass."""
        for claim in self.spec.get("resourceClaims") or ():
            match = names.CLAIM_TEMPLATE.fullmatch(claim.get("resourceClaimTemplateName") or "")
            if match is not None and match[0] == template_name(int(match["count"]), device_class):
                yield claim["name"]

    def _add_claim(self, count: int, resource: str) -> str:
        """Add a claim for so much of a resource to the pod, and return its name, which has the form `muster-N`."""
        self.spec["resourceClaims"] = self.spec.get("resourceClaims") or []
        taken = {claim["name"] for claim in self.spec["resourceClaims"]}
        name = next(name for number in itertools.count() if (name := f"muster-{number}") not in taken)
        template = template_name(count, self.classes[resource])
        self.spec["resourceClaims"].append({"name": name, "resourceClaimTemplateName": template})
        return name


def rewritten(
    spec: Spec, classes: Mapping[str, str], limited: Collection[str] = ()
) -> tuple[Spec, tuple[Operation, ...]]:
    """Return a copy of a pod spec with extended resources replaced by claims, and the equivalent JSON patch.

    Parameters
    ----------
    classes
        The DeviceClass of each extended resource to replace, with ``:MILLI``, `PER_GPU` or `BESIDE_GPUS` after it.
    limited
        Resources to set to 0 instead of removing, because a LimitRange covers them.

    Raises
    ------
    Unclaimable
        A quantity is not a whole number, or exceeds the device limit of a claim.
    """
    # `deepcopy` would preserve sharing from YAML aliases
    changed: Spec = msgspec.json.decode(msgspec.json.encode(spec))
    return changed, tuple(_Rewriting(changed, classes, limited).run())


def _lent(idle: list[_Claim], count: int) -> list[_Claim]:
    """Greedily pick idle claims of other containers that add up to at most `count` devices."""
    lent: list[_Claim] = []
    for claim in idle:
        if sum(other.count for other in lent) + claim.count <= count:
            lent.append(claim)
    return lent
