"""Allocates and deallocates ResourceClaims.

Allocation takes two sequential requests, because the finalizer and the status are written separately. The patch that
adds the finalizer also serves as the read. The status update reserves the claim for its pod too, so kube-scheduler has
nothing left to write.
"""

import contextlib
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, replace

from scheduler.common import faultpoint
from scheduler.common.apiserver import client, errors, paths, timestamps
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.controller.writer import allocation_status, fenced_client, pod_patch
from scheduler.core.model import names
from scheduler.inputs.objects import claims
from scheduler.inputs.workloads import plans

type Uuids = Callable[[plans.PlannedClaim], str]
"""Returns the value of `names.PLANNED_GPUS` for a claim, "" for none."""

type CheckFree = Callable[[str, plans.PlannedClaim, str], Awaitable[None]]
"""Raises `Refused` if other claims have a claim's devices. It gets the claim's namespace, plan and resourceVersion."""


def no_uuids(_: plans.PlannedClaim) -> str:
    """Return no GPU UUIDs. This is the default for `ClaimWriter.uuids`."""
    return ""


@dataclass(frozen=True, slots=True)
class ClaimWriter:
    """Allocates and deallocates ResourceClaims during one leadership term.

    Parameters
    ----------
    device_class : callable
        Finds a DeviceClass object by name.
    conditions : callable
        Finds the binding conditions of a device.
    """

    api: fenced_client.FencedClient
    device_class: Callable[[str], JsonDict | None]
    conditions: allocation_status.Conditions = allocation_status.unconditional
    uuids: Uuids = no_uuids
    check_free: CheckFree | None = None

    async def allocate_all(self, whole: plans.Plan, planned: Iterable[plans.PlannedPod]) -> None:
        """Allocate all claims of the `planned` pods of the plan `whole`.

        Claims that already have those devices are skipped.

        Raises
        ------
        ApiError, Refused, Fenced, LookupError
            The first error, after all requests have finished.
        """
        uses = Counter(claim.uid for pod in whole.pods for claim in pod.claims)
        await self.api.run_concurrently(
            self._allocate(whole.identity.namespace, pod, claim, _place(whole, pod) if uses[claim.uid] == 1 else {})
            for pod in planned
            for claim in pod.claims
        )

    async def allocate_lone(self, namespace: str, pod: plans.PlannedPod, seen: claims.Claim) -> None:
        """Allocate a standalone pod's claim.

        The leader's term annotation on the claim takes the place of a GangPlacement.

        An unused allocation by a previous leader is replaced, since its devices may have vanished before the pod was
        ungated. The patch is conditional on the observed resourceVersion, so it never overwrites a later leader's term.
        """
        (claim,) = pod.claims
        metadata = {"uid": claim.uid, "resourceVersion": seen.version, "finalizers": [names.CLAIM_FINALIZER]}
        notes = {fenced_client.TERM: str(self.api.term), **self._gpus(claim)}
        path = _path(namespace, claim)
        for _ in range(fenced_client.MAX_CONFLICT_ATTEMPTS):
            with contextlib.suppress(errors.Conflict):
                item = await self._protect(path, claim, {"metadata": metadata | {"annotations": notes}})
                had = allocation_status.given(item) if (item.get("status") or {}).get("allocation") else claim.rows
                if had == claim.rows or not await self._unused(namespace, item, pod):
                    return await self._write_allocation(path, item, pod, claim)
                await self._free(path, item, replace(claim, rows=had))
            metadata["resourceVersion"] = (await self.api.get_for_update(path, claim.uid))["metadata"][
                "resourceVersion"
            ]
        raise fenced_client.Contended(f"claim {namespace}/{claim.name} was modified concurrently on every attempt")

    async def _allocate(
        self, namespace: str, pod: plans.PlannedPod, claim: plans.PlannedClaim, notes: dict[str, str]
    ) -> None:
        path = _path(namespace, claim)
        change: JsonDict = {"metadata": {"uid": claim.uid, "finalizers": [names.CLAIM_FINALIZER]}}
        if notes := notes | self._gpus(claim):
            change["metadata"]["annotations"] = notes
        for _ in range(fenced_client.MAX_CONFLICT_ATTEMPTS):
            with contextlib.suppress(errors.Conflict):
                return await self._write_allocation(path, await self._protect(path, claim, change), pod, claim)
        raise fenced_client.Contended(f"claim {namespace}/{claim.name} was modified concurrently on every attempt")

    def _gpus(self, claim: plans.PlannedClaim) -> dict[str, str]:
        """Return the annotation with the UUIDs of a claim's GPUs, which stay valid if the devices are renamed."""
        uuids = self.uuids(claim)
        return {names.PLANNED_GPUS: uuids} if uuids else {}

    async def _protect(self, path: str, claim: plans.PlannedClaim, change: JsonDict) -> JsonDict:
        """Add the finalizer that must precede a claim's allocation, and return the updated claim.

        A strategic merge patch preserves other finalizers and is idempotent.
        """
        item: JsonDict = await self.api.patch_claim(path, change, client.STRATEGIC)
        faultpoint.reach("claim-protected")
        await self.api.drop_restored_term_annotation(item)
        self.api.raise_unless_writable(path, item, claim.uid)
        return item

    async def _write_allocation(
        self, path: str, item: JsonDict, pod: plans.PlannedPod, claim: plans.PlannedClaim
    ) -> None:
        """Allocate a claim that was just read.

        Raises
        ------
        Refused
            It has other devices already, or another claim has its devices.
        """
        status = item.setdefault("status", {})
        if status.get("allocation"):
            if allocation_status.given(item) != claim.rows:
                raise fenced_client.Refused(f"claim {_key(path)} is allocated to other devices already; delete its pod")
            return
        if self.check_free:
            await self.check_free(item["metadata"]["namespace"], claim, item["metadata"]["resourceVersion"])
        status["allocation"] = allocation_status.body(
            item, pod.node, claim, self.device_class, timestamps.timestamp(), self.conditions
        )
        allocation_status.note_gpus(status["allocation"], self.uuids(claim))
        users = status.setdefault("reservedFor", [])
        if all(user["uid"] != pod.uid for user in users):
            users.append({"resource": "pods", "name": pod.name, "uid": pod.uid})
        item["metadata"].pop("managedFields", None)  # half of the body, and the server keeps its own
        await self.api.replace(f"{path}/status", item)
        faultpoint.reach("claim-allocated")

    async def take_back(self, namespace: str, planned: Iterable[plans.PlannedPod]) -> None:
        """Deallocate the claims of the `planned` pods, except claims that a pod may be using."""
        await self.api.run_concurrently(
            self._take_back(namespace, pod, claim) for pod in planned for claim in pod.claims
        )

    async def _take_back(self, namespace: str, pod: plans.PlannedPod, claim: plans.PlannedClaim) -> None:
        """Deallocate an unused claim and remove its finalizer. The new resourceVersion makes delayed allocation writes fail."""
        path = _path(namespace, claim)
        for _ in range(fenced_client.MAX_CONFLICT_ATTEMPTS):
            with contextlib.suppress(errors.Conflict):
                with contextlib.suppress(errors.NotFound):
                    item = await self.api.get(path)
                    await self.api.drop_restored_term_annotation(item)
                    self.api.raise_if_written_by_later_leader(item)
                    if item["metadata"]["uid"] == claim.uid and await self._unused(namespace, item, pod):
                        await self._free(path, item, claim)
                return
        raise fenced_client.Contended(
            f"claim {namespace}/{claim.name} was modified concurrently on every attempt to deallocate it"
        )

    async def _unused(self, namespace: str, item: JsonDict, pod: plans.PlannedPod) -> bool:
        """Return whether a claim is reserved for no pod, or only for its planned pod while that is gated or gone."""
        users = (item.get("status") or {}).get("reservedFor") or ()
        if not users:
            return True
        if any(user["uid"] != pod.uid for user in users):
            return False
        try:
            current = await self.api.get(paths.of("v1", "pods", namespace, pod.name))
        except errors.NotFound:
            return True
        return current["metadata"]["uid"] != pod.uid or pod_patch.is_gated_or_awaits_binding(current)

    async def _free(self, path: str, item: JsonDict, claim: plans.PlannedClaim) -> None:
        status = item.get("status") or {}
        if status.get("allocation") and allocation_status.given(item) != claim.rows:
            return
        if status.get("allocation"):
            del status["allocation"]
            status.pop("reservedFor", None)
            status.pop("devices", None)  # the API server takes no status of a device that is not allocated
            item = await self.api.replace(f"{path}/status", item)
            faultpoint.reach("claim-taken-back")
        finalizers = item["metadata"].get("finalizers") or []
        if names.CLAIM_FINALIZER in finalizers:
            item["metadata"]["finalizers"] = [name for name in finalizers if name != names.CLAIM_FINALIZER]
            await self.api.replace_claim(path, item)
            faultpoint.reach("claim-unprotected")


def _place(whole: plans.Plan, pod: plans.PlannedPod) -> dict[str, str]:
    """Return the claim annotations with the pod's gang, rank and gang size, which the driver passes into containers.

    Shared claims don't get them.
    """
    return {
        names.GANG: whole.identity.name,
        names.PLANNED_RANK: str(pod.rank),
        names.PLANNED_SIZE: str(len(whole.pods)),
        names.SINGLE_NODE: "true" if all(other.node == pod.node for other in whole.pods) else "false",
    }


def _path(namespace: str, claim: plans.PlannedClaim) -> str:
    return paths.of(paths.RESOURCE, "resourceclaims", namespace, claim.name)


def _key(path: str) -> str:
    return path.rpartition("namespaces/")[2].replace("/resourceclaims/", "/")
