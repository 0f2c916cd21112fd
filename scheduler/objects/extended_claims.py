"""Claims in the place of extended resources: a pod that asks for `nvidia.com/gpu: 8` gets exact devices like all others.

kube-scheduler can make claims of extended resources itself, but chooses the devices by itself too, and its claims carry no
toleration for the taint that keeps other allocators off Muster's devices.

The claims come from templates with names of their own (`template_name`). The pod's namespace need not have them yet: the
leader makes each that a waiting pod names.
"""

from __future__ import annotations

import itertools
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import msgspec

from scheduler.model import names, quantities

Spec = dict[str, Any]
Operation = dict[str, Any]

MOST = 128
"""Devices of one request: a claim has at most 32 requests with 128 devices in sum."""


class Unclaimable(ValueError):
    """An amount that no claim can ask for."""


def template_name(count: int, device_class: str) -> str:
    """Return the name of the template for `count` devices of a class."""
    return f"muster-{count}-{device_class}"


def template(name: str) -> dict[str, Any] | None:
    """Return the template of a name that `template_name` made, None for any other."""
    match = names.CLAIM_TEMPLATE.fullmatch(name)
    if match is None:
        return None
    request = {"name": "devices", "exactly": {"deviceClassName": match["device_class"], "count": int(match["count"])}}
    return {
        "apiVersion": "resource.k8s.io/v1",
        "kind": "ResourceClaimTemplate",
        "metadata": {"name": name, "labels": {"app.kubernetes.io/managed-by": "muster-scheduler"}},
        "spec": {"spec": {"devices": {"requests": [request]}}},
    }


FOR_GOOD = 1 << 30


@dataclass(frozen=True, slots=True)
class _Claim:
    """Devices that a container of the pod has, and the place of the init container from which on they are in use.

    Sidecars take theirs when they start, and keep them; the containers after all init containers, `FOR_GOOD`.
    """

    name: str
    count: int
    busy_from: int


@dataclass(slots=True)
class _Rewriting:
    """A pod's spec on its way from one form to the other."""

    spec: Spec
    classes: Mapping[str, str]
    limited: Collection[str]

    def run(self) -> Iterator[Operation]:
        """Change the spec, and yield the operations that do the same to the pod."""
        claimed: dict[str, list[_Claim]] = {}
        for place, container in enumerate(self.spec.get("containers") or ()):
            yield from self._container("containers", place, container, claimed)
        initial = list(enumerate(self.spec.get("initContainers") or ()))
        for place, container in initial:
            if container.get("restartPolicy") == "Always":  # it runs beside the others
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
        """Give one container claims.

        An init container that runs `before` the others uses their devices while these are idle, and has more only where it
        asks for more. One that has claims from an earlier review gets no others: the default of a LimitRange was put back.
        """
        wanted = {
            resource: count for resource in self.classes if (count := self._taken(container, resource, field, place))
        }
        if not wanted:
            return
        claims = container["resources"].setdefault("claims", [])
        had = {claim["name"] for claim in claims}
        for resource, count in wanted.items():
            if not had.isdisjoint(self._ours(self.classes[resource])):
                continue
            theirs = claimed.setdefault(resource, [])
            lent = _lent([claim for claim in theirs if claim.busy_from > place], count) if before else []
            claims.extend({"name": claim.name} for claim in lent)
            missing = count - sum(claim.count for claim in lent)
            if missing > 0:
                name, template = self._free_name(), template_name(missing, self.classes[resource])
                self.spec["resourceClaims"].append({"name": name, "resourceClaimTemplateName": template})
                claims.append({"name": name})
                theirs.append(_Claim(name, missing, place if field == "initContainers" and not before else FOR_GOOD))
        yield {"op": "add", "path": f"/spec/{field}/{place}/resources", "value": container["resources"]}

    def _taken(self, container: Spec, resource: str, field: str, place: int) -> int:
        """Take a resource out of a container, and return how much it was."""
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
            milli = quantities.milli(amount)
        except ValueError as error:
            raise Unclaimable(f"{where}: {error}") from None
        if milli % 1000 or not 0 <= milli // 1000 <= MOST:
            raise Unclaimable(f"{where} must be a whole number up to {MOST}, got {amount}")
        return milli // 1000

    def _ours(self, device_class: str) -> Iterator[str]:
        """Yield the pod's claims that stand for an extended resource of a class."""
        for claim in self.spec.get("resourceClaims") or ():
            match = names.CLAIM_TEMPLATE.fullmatch(claim.get("resourceClaimTemplateName") or "")
            if match is not None and match["device_class"] == device_class:
                yield claim["name"]

    def _free_name(self) -> str:
        """Return a name that no claim of the pod has."""
        self.spec["resourceClaims"] = self.spec.get("resourceClaims") or []
        taken = {claim["name"] for claim in self.spec["resourceClaims"]}
        return next(name for number in itertools.count() if (name := f"muster-{number}") not in taken)


def rewritten(
    spec: Spec, classes: Mapping[str, str], limited: Collection[str] = ()
) -> tuple[Spec, tuple[Operation, ...]]:
    """Return a pod's spec with claims in the place of extended resources, and the JSON patch that makes it.

    Parameters
    ----------
    classes
        Device class of each extended resource that is replaced.
    limited
        Those of which 0 stays, for the API server to find (`limit_ranges`).

    Raises
    ------
    Unclaimable
        No whole number, or more devices than a claim may have.
    """
    changed: Spec = msgspec.json.decode(msgspec.json.encode(spec))  # a deep copy would keep what YAML aliases share
    return changed, tuple(_Rewriting(changed, classes, limited).run())


def _lent(idle: list[_Claim], count: int) -> list[_Claim]:
    """Return claims of other containers with at most `count` devices together."""
    lent: list[_Claim] = []
    for claim in idle:
        if sum(other.count for other in lent) + claim.count <= count:
            lent.append(claim)
    return lent
