"""Supports drivers that prepare a claim only if it has all devices of its node, such as Google's TPU driver."""

from collections.abc import Sequence
from dataclasses import replace

from scheduler.core.model import reasons
from scheduler.core.model.resource_slices import vendors
from scheduler.inputs.claims import device_catalog, needs


def narrowed(wanted: Sequence[needs.Need], catalog: device_catalog.Catalog) -> list[needs.Need]:
    """Exclude from each GPU request the nodes whose driver requires a different number of devices per claim.

    Raises
    ------
    RequestError
        No node remains. The error is transient (`passing`).
    """
    sizes = {row: size for row, device_set in enumerate(catalog.device_sets) if (size := _claim_size(device_set))}
    return [_narrowed(need, wanted, sizes, catalog) if sizes and need.kind == "gpu" else need for need in wanted]


def _claim_size(device_set: device_catalog.DeviceSet) -> int:
    """Return how many devices the driver requires in each claim on nodes with this hardware, or 0 for any number."""
    attribute = vendors.conventions_of_driver(device_set.driver).claim_size
    gpus = [device for device in device_set.devices.values() if device.kind == "gpu"] if attribute else []
    stated = gpus[0].seen.attributes.get(device_set.driver, {}).get(attribute) if gpus else 0
    return stated if isinstance(stated, int) else len(gpus)  # the driver leaves out a chip that has failed


def _narrowed(
    need: needs.Need, wanted: Sequence[needs.Need], sizes: dict[int, int], catalog: device_catalog.Catalog
) -> needs.Need:
    count = sum(other.count for other in wanted if (other.claim, other.kind) == (need.claim, "gpu"))
    suiting = [row for row, names in enumerate(catalog.match(need.wanted).devices) if names]
    refusing = [row for row in suiting if sizes.get(row, count) != count]
    if refusing and refusing == suiting:
        numbers = " or ".join(map(str, sorted({sizes[row] for row in refusing})))
        problem = (
            f"the claim has {reasons.format_count(count, 'device')}, and {catalog.device_sets[refusing[0]].driver} prepares "
            f"only a claim for all {numbers} of a node; request that count, or set allocationMode: All"
        )
        raise needs.RequestError(need.where, problem, passing=True)
    nodes = (machine.topology.name for row in refusing for machine in catalog.machines[row])
    return replace(need, closed=tuple(sorted({*need.closed, *nodes})))
