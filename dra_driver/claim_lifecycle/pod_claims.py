"""Finds the claims that pods use together, for the variables that depend on all devices of a container."""

import asyncio
from collections.abc import Iterable, Mapping, Sequence

from dra_driver.claim_lifecycle import claim_owner
from dra_driver.claims import allocated_claims, nic_pairs, pod_containers, prepared_claims
from scheduler.core.model import devices, nodes

MAX_PODS_PER_CLAIM = 16
"""The most pods of one claim that are looked up. A claim with more neither orders its GPUs nor names NICs."""


class PodClaims:
    """Reads pods and their claims for one call of the kubelet, each once. Its methods raise `EXPECTED_ERRORS`."""

    def __init__(self, owner: claim_owner.ClaimOwner) -> None:
        self._owner, self._parts = owner, owner.parts
        self._pods: dict[tuple[str, str], pod_containers.Pod] = {}

    async def _pods_of(self, claim: allocated_claims.ResourceClaim) -> list[pod_containers.Pod] | None:
        """Return the pods that use a claim, or None if they are too many or something else may use it."""
        if claim.pods is None or len(claim.pods) > MAX_PODS_PER_CLAIM:
            return None
        keys = [(claim.reference.namespace, name) for name in claim.pods]
        new = [key for key in keys if key not in self._pods]
        self._pods.update(zip(new, await asyncio.gather(*(self._parts.claims.pod(*key) for key in new)), strict=True))
        return [self._pods[key] for key in keys]

    async def find_other_gpu_claims(self, claim: allocated_claims.ResourceClaim) -> list[prepared_claims.Claim]:
        """Return the other prepared GPU claims of the pods that use a claim."""
        reference = claim.reference
        if (pods := await self._pods_of(claim)) is None:
            raise claim_owner.UnreachableError(f"{reference}: not every pod that uses it is known")
        return [
            entry
            for entry in self._parts.store.read().claims.values()
            if entry.namespace == reference.namespace and entry.name != reference.name
            if any(entry.name in pod.claims for pod in pods) and any(device.gpu_uuid for device in entry.devices)
        ]

    async def update_nic_variables(self, prepared: Sequence[allocated_claims.ResourceClaim]) -> None:
        """Bring the variables of `nic_pairs` up to date in these claims, and in all that share a pod with them."""
        for namespace in {claim.reference.namespace for claim in prepared}:
            await self._update(namespace, [claim for claim in prepared if claim.reference.namespace == namespace])

    async def _update(self, namespace: str, prepared: Sequence[allocated_claims.ResourceClaim]) -> None:
        entries = {
            entry.name: entry for entry in self._parts.store.read().claims.values() if entry.namespace == namespace
        }
        related, containers, known = await self._read_related(prepared, entries)
        machine = self._parts.machine.current()
        foreign, is_complete = await self._find_foreign_nics(machine, related.values())
        ours = [entries[name] for name in related if name in entries]
        described = [
            (
                {
                    (entry.name, each)
                    for entry in ours
                    for each in entry.requests
                    if pod_containers.uses(container, entry.name, each)
                },
                _describe(machine, container, ours, foreign),
            )
            for container in containers
        ]
        shareable = {(entry.name, each) for entry in ours if not entry.pod_claim_name for each in entry.requests}
        # The containers of some claims are not all known, so they may need any value: these claims can carry none.
        unknown = {(entry.name, each) for entry in ours if entry.name not in known for each in entry.requests}
        carried = nic_pairs.attach_to_requests([*described, (unknown, {})], shareable)
        for entry in ours:
            variables = tuple(
                (request, f"{name}={value}")
                for request in entry.requests
                for name, value in carried.get((entry.name, request), {}).items()
            )
            # A NIC that has moved into the pod's network namespace is no longer visible from the host.
            if variables != entry.nic_variables and (is_complete or not entry.nic_variables):
                await self._owner.set_nic_variables(entry.uid, variables)

    async def _read_related(
        self, first: Sequence[allocated_claims.ResourceClaim], entries: Mapping[str, prepared_claims.Claim]
    ) -> tuple[dict[str, allocated_claims.ResourceClaim], set[pod_containers.Container], set[str]]:
        """Follow prepared claims to their pods, and pods to their claims.

        Returns the claims by name, the containers, and the names of the claims whose containers are all among them.
        """
        related = {claim.reference.name: claim for claim in first}
        containers, known, waiting = set[pod_containers.Container](), set[str](), list(first)
        while waiting:
            claim = waiting.pop()
            if (pods := await self._pods_of(claim)) is None:
                continue
            known.add(claim.reference.name)
            containers.update(container for pod in pods for container in pod.containers)
            for name in sorted({name for pod in pods for name in pod.claims} - related.keys()):
                if other := await self._parts.claims.find(claim.reference.namespace, name):
                    related[name] = allocated_claims.read_any(other, self._parts.driver)
                    waiting += [related[name]] if name in entries else []
        return related, containers, known

    async def _find_foreign_nics(
        self, machine: nodes.NodeTopology, related: Iterable[allocated_claims.ResourceClaim]
    ) -> tuple[list[tuple[str, str, devices.Nic]], bool]:
        """Return the RDMA NICs of other drivers with their claims and requests, and whether none can be missing."""
        rows = [(claim.reference.name, row) for claim in related for row in claim.foreign]
        if not rows:
            return [], True
        addresses = await self._parts.claims.pci_addresses(machine.name)
        found, is_complete = [], True
        for name, row in rows:
            address = addresses.get((row.driver, row.pool, row.device))
            if address and (nic := await asyncio.to_thread(self._parts.find_rdma_nic, address)):
                found.append((name, row.request, nic))
            elif address != "":
                is_complete = False
        return found, is_complete


def _describe(
    machine: nodes.NodeTopology,
    container: pod_containers.Container,
    ours: Sequence[prepared_claims.Claim],
    foreign: Sequence[tuple[str, str, devices.Nic]],
) -> nic_pairs.Variables:
    """Return the variables of a container. Other accelerators take the place of GPUs if it has none."""
    held = [
        (entry, device)
        for entry in ours
        for device in entry.devices
        if pod_containers.uses(container, entry.name, device.request) and not device.admin_access
    ]
    nics = [nic for name, request, nic in foreign if pod_containers.uses(container, name, request)]
    if not (nics or any(device.kind is prepared_claims.Kind.NIC for _, device in held)):
        return {}
    addresses = list(dict.fromkeys(device.pci_bus_id for _, device in held))
    ordered = [entry.ordered and device.kind is prepared_claims.Kind.GPU for entry, device in held if device.gpu_uuid]
    if not (ordered and all(ordered)):  # see `contents.cuda_order`
        addresses.sort(key=lambda address: (len(address), address))
    nics += [nic for nic in machine.nics if nic.pci_bus_id in addresses]
    gpus: list[nic_pairs.Card] = [gpu for address in addresses for gpu in machine.gpus if gpu.pci_bus_id == address]
    cards = [card for address in addresses for card in machine.accelerators if card.pci_bus_id == address]
    return nic_pairs.describe_container(machine, gpus or cards, nics)
