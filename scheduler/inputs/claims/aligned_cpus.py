"""Allocates CPUs of the driver ``dra.cpu`` on the NUMA node of the GPUs that the same claim requests.

In its default mode, that driver publishes one shareable device for each NUMA node, with the CPUs as consumable capacity.
The engine counts each such device as a node resource, which a pod takes on the NUMA node of its GPUs.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from scheduler.core.model import claims, node_constraints, nodes, quantities, requests
from scheduler.core.model.resource_slices import vendors
from scheduler.core.model.resource_slices.muster_reader import STANDARD_NUMA
from scheduler.inputs.claims import claim_drivers, constraints, device_catalog, needs, request_policies
from scheduler.inputs.objects.claims import Request, Spec

type Rows = dict[str, tuple[claims.Allocation, ...]]

REMEDY = (
    f"request one device of {vendors.CPUS} for each equal group of the pod's GPUs, and tie it to them with one "
    f"matchAttribute on {STANDARD_NUMA}; or request the CPUs in a separate claim"
)


@dataclass(frozen=True, slots=True)
class CpuRequest:
    """A request for CPUs in a claim that Muster allocates. `ties` are the constraints that cover it."""

    claim: str
    request: Request
    ties: tuple[Mapping[str, object], ...]
    supply: claim_drivers.Supply

    def covers(self, claim: str, request: str) -> bool:
        """Return whether the devices of another request must be on the NUMA node of these CPUs."""
        return claim == self.claim and any(constraints.concerns(tie, request) for tie in self.ties)

    def devices(self) -> Iterator[tuple[int, str, tuple[str, ...], tuple[tuple[str, int], ...]]]:
        """Yield the NUMA node, name and nodes of each device that can serve the request, and what it would consume."""
        asked = [(name, quantities.parse(amount)) for name, amount in self.request.capacity]
        for device in (device for device in self.supply.divided if device.usable and device.numa >= 0):
            if taken := request_policies.consumed(device.capacities, asked):
                consumed = tuple(sorted((f"{vendors.CPUS}/{name}", math.ceil(each)) for name, each in taken.items()))
                yield device.numa, device.name[1], device.nodes, consumed


def of(
    specs: Mapping[str, Spec], planned: Mapping[str, Spec], classes: needs.Classes, catalog: device_catalog.Catalog
) -> list[CpuRequest]:
    """Return the requests for CPUs that `claim_drivers.split` has removed from the `planned` claims."""
    return [
        CpuRequest(
            name,
            request,
            tuple(each for each in specs[name].constraints if constraints.concerns(each, request.name)),
            claim_drivers.supply(claim_drivers.kind_of(request), classes, catalog),
        )
        for name in planned
        for request in specs[name].requests
        if request not in planned[name].requests
    ]


def as_claims(cpus: Sequence[CpuRequest]) -> dict[str, Spec]:
    """Return the requests as claims of their own, so that they also count against the CPUs of the whole node."""
    return {f"{each.claim}/{each.request.name}": Spec((each.request,)) for each in cpus}


def tied(
    option: requests.PodRequest,
    cpus: Sequence[CpuRequest],
    wanted: Sequence[needs.Need],
    catalog: device_catalog.Catalog,
) -> requests.PodRequest:
    """Return a pod's request with the constraint that its GPUs are on NUMA nodes with enough free CPUs.

    Raises
    ------
    RequestError
    """
    if not cpus:
        return option
    rule = _numa_constraint(option, cpus, wanted)
    _check(option, rule, cpus, wanted)
    takes = tuple((numa, each.resource, each.takes * len(cpus) // rule.sets) for numa, each in cpus[0].supply.by_numa)
    rules = (replace(rule, takes=takes), *(other for other in option.device_constraints if other.attribute != "numa"))
    closed = tuple(sorted({*option.nodes.closed, *_without_cpus(cpus[0], catalog)}))
    return replace(option, device_constraints=rules, nodes=replace(option.nodes, closed=closed))


def _numa_constraint(
    option: requests.PodRequest, cpus: Sequence[CpuRequest], wanted: Sequence[needs.Need]
) -> requests.DeviceConstraint:
    """Return the constraint through which the engine takes the CPUs.

    The engine enforces constraints of one scope. If a single tie covers all tied devices, `option` keeps them on one NUMA
    node already, so the constraint can have the scope of the others. Each of its sets then takes a part of the CPUs.
    """
    covered = [need for need in wanted if cpus[0].covers(need.claim, need.request)]
    has_one_tie = any(all(constraints.concerns(tie, need.request) for need in covered) for tie in cpus[0].ties)
    if option.device_constraints and len(cpus) == 1 and has_one_tie:
        return replace(option.device_constraints[0], attribute="numa")
    with_nics = any(rule.nics for rule in option.device_constraints) or any(need.kind == "nic" for need in covered)
    return requests.DeviceConstraint("numa", nics=with_nics, sets=len(cpus))


def _check(
    option: requests.PodRequest,
    numa: requests.DeviceConstraint,
    cpus: Sequence[CpuRequest],
    wanted: Sequence[needs.Need],
) -> None:
    """Raise `RequestError` unless the requests are equal, and each is tied to one of the engine's sets of devices."""
    first, where = cpus[0], needs.place(cpus[0].claim, cpus[0].request.name)
    gpus = [need for need in wanted if need.kind in ("gpu", "mig")]
    groups = [sum(need.count for need in gpus if each.covers(need.claim, need.request)) for each in cpus]
    is_planned = (
        len(set(groups)) == 1
        and groups[0] > 0
        and all(sum(each.covers(need.claim, need.request) for each in cpus) == 1 for need in gpus)
        and all(tie.get("matchAttribute") == STANDARD_NUMA for each in cpus for tie in each.ties)
        and all((each.request.mode, each.request.count) == ("ExactCount", 1) for each in cpus)
        and len({claim_drivers.kind_of(each.request) for each in cpus}) == 1
        and all(rule.gpus and not rule.distinct and rule.sets == numa.sets for rule in option.device_constraints)
        and all(rule.nics == numa.nics for rule in option.device_constraints if rule.attribute != "numa")
        and (len(cpus) == 1 or (option.kind is requests.RequestKind.WHOLE and not option.gpu_parts))
    )
    if not is_planned:
        raise needs.RequestError(where, f"can't be planned by Muster together with these GPUs: {REMEDY}")
    if not first.supply.by_numa:
        problem = (
            f"no node publishes a device of {vendors.CPUS} that has these CPUs as the capacity of one NUMA node; run that "
            "driver with its CPUs grouped by NUMA node, or request fewer"
        )
        raise needs.RequestError(where, problem, passing=not first.supply.groups)


def _without_cpus(cpus: CpuRequest, catalog: device_catalog.Catalog) -> Iterator[str]:
    """Yield exclusions for the GPUs whose NUMA node has no device that could serve the request."""
    served = {(node, numa) for numa, _, names, _ in cpus.devices() for node in names}
    for node in (machine.topology for alike in catalog.machines for machine in alike):
        if others := [gpu.name for gpu in node.gpus if (node.name, gpu.numa) not in served]:
            yield node_constraints.format_device_exclusion(node.name, others)


def added(rows: Rows, cpus: Sequence[CpuRequest], machine: nodes.NodeTopology, share_ids: Sequence[str]) -> Rows:
    """Return a pod's allocation results with the CPUs beside their GPUs. Raise `RequestError` if the node has none there."""
    rows, known = dict(rows), claims.devices_by_any_published_name(machine) if cpus else {}
    for each, share_id in zip(cpus, share_ids, strict=False):
        beside = (known[row.device] for row in rows[each.claim] if each.covers(each.claim, row.request))
        numas = {(device.gpu if isinstance(device, claims.Partition) else device).numa for device in beside}
        able = (found for found in each.devices() if {found[0]} == numas and machine.name in found[2])
        if (found := next(able, None)) is None:
            problem = f"node {machine.name} does not publish these CPUs on the NUMA node of the planned GPUs"
            raise needs.RequestError(needs.place(each.claim, each.request.name), problem, passing=True)
        _, device, _, consumed = found
        rows[each.claim] += (
            claims.Allocation(vendors.CPUS, machine.name, device, each.request.name, share_id, consumed),
        )
    return rows
