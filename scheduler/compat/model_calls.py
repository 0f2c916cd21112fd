"""Released classes and functions of `scheduler.core.model` that Muster itself no longer uses."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from scheduler.core.model import fabrics, nodes, requests
from scheduler.core.model.claims import DRIVER, MAX_RESULTS, MILLI, Allocation, ClaimError, Holding, find_partition
from scheduler.core.model.devices import WHOLE_GPU_MILLI

PROXY_SCHEMES = ("http", "https")
MIG_CLASS = "mig.muster.dev"


NIC_CLASS = "nic.muster.dev"


ACCELERATOR_CLASS = "accelerator.muster.dev"


@dataclass(frozen=True, slots=True)
class DeviceRequest:
    """A request in a ResourceClaim for a number of identical devices.

    Attributes
    ----------
    name : str
        Unique in the claim; a DNS label.
    device_class : str
    count : int
    selectors : tuple of str
        CEL expressions; all must hold.
    capacity : tuple of (str, int)
        What is taken of each device's consumable capacity; empty takes the default, which is all of it.
    """

    name: str
    device_class: str
    count: int = 1
    selectors: tuple[str, ...] = ()
    capacity: tuple[tuple[str, int], ...] = ()


@dataclass(frozen=True, slots=True)
class Claim:
    """A ResourceClaim: device requests that are allocated together, for at most 32 devices."""

    name: str
    requests: tuple[DeviceRequest, ...]


def claims_of(pod: requests.PodRequest, name: str = "devices") -> tuple[Claim, ...]:
    """Return the ResourceClaims that request a pod's devices, split so that each has at most 32 devices.

    Examples
    --------
    >>> pod = requests.PodRequest(gpus=1, gpu_milli=250, nics=1)
    >>> for claim in claims_of(pod):
    ...     for wanted in claim.requests:
    ...         print(claim.name, wanted.name, wanted.device_class, wanted.count, wanted.capacity)
    devices gpus gpu.muster.dev 1 (('milli', 250),)
    devices nics nic.muster.dev 1 ()
    """
    groups: list[list[DeviceRequest]] = [[]]
    for wanted in _requests(pod):
        if groups[-1] and sum(r.count for r in groups[-1]) + wanted.count > MAX_RESULTS:
            groups.append([])
        groups[-1].append(wanted)
    named = (name if i == 0 else f"{name}-{i}" for i in range(len(groups)))
    return tuple(Claim(n, tuple(group)) for n, group in zip(named, groups, strict=True) if group)


def allocations(
    machine: nodes.NodeTopology,
    held: Holding,
    *,
    profile: str = "",
    share_ids: Sequence[str] = (),
    accelerators: Sequence[int] = (),
    driver: str = DRIVER,
) -> tuple[Allocation, ...]:
    """Return the DRA allocation results that give a pod exactly the devices that it holds.

    Parameters
    ----------
    profile : str
        MIG profile of the partitions: 3g and 4g have the same slices.
    share_ids : sequence of str
        One identity for each GPU that was published as divisible; the caller draws them, since this layer has no source
        of randomness. Empty where the cluster lacks consumable capacity, and GPUs are given out whole.
    accelerators : sequence of int
        Which accelerators; a snapshot only counts them.

    Returns
    -------
    tuple of Allocation
        GPUs in rank order, which is the order in which the container sees them.

    Raises
    ------
    ClaimError
        No such partition, or a part of a GPU without a share id.
    """
    rows: list[Allocation] = []
    for gpu, slices in held.partitions:
        part = find_partition(machine, gpu, profile, slices)
        rows.append(Allocation(driver, machine.name, part.name, "gpus"))
    if not held.partitions:
        rows.extend(_gpu_rows(machine, held, share_ids, driver))
    for nic in machine.nics:
        if held.nic_mask >> nic.index & 1:
            rows.append(Allocation(driver, machine.name, nic.device_name, "nics"))
    for index in accelerators:
        accelerator = machine.accelerators[index]
        rows.append(Allocation(driver, machine.name, accelerator.device_name, accelerator_request(accelerator.kind)))
    return tuple(rows)


def accelerator_request(kind: str) -> str:
    """Return the name of the request for accelerators of a kind."""
    return f"accelerator-{kind.lower()}"


def _gpu_rows(
    machine: nodes.NodeTopology, held: Holding, share_ids: Sequence[str], driver: str
) -> Iterator[Allocation]:
    """Yield an allocation result for each whole or shared GPU that a pod holds."""
    ids = iter(share_ids)
    for gpu in (machine.gpus[index] for index in held.gpus):
        share_id = next(ids, "") if gpu.divisible else ""
        if held.milli < WHOLE_GPU_MILLI and not share_id:
            raise ClaimError(f"{gpu.name} of node {machine.name}: {held.milli} of 1000 given out without a share id")
        consumed = ((MILLI, held.milli),) if share_id else ()
        yield Allocation(driver, machine.name, gpu.name, "gpus", share_id, consumed)


def _requests(pod: requests.PodRequest) -> Iterator[DeviceRequest]:
    """Yield a pod's device requests: GPUs, then NICs, then each kind of accelerator."""
    if pod.gpus:
        selectors = [f"device.attributes['{DRIVER}'].productName in {list(pod.gpu_models)}"] if pod.gpu_models else []
        if pod.mig:
            selectors.append(f"device.attributes['{DRIVER}'].profile == '{pod.mig}'")
        shared = pod.kind is requests.RequestKind.SHARE
        capacity = ((MILLI, pod.gpu_milli),) if shared else ()
        yield DeviceRequest("gpus", MIG_CLASS if pod.mig else DRIVER, pod.gpus, tuple(selectors), capacity)
    if pod.nics:
        yield DeviceRequest("nics", NIC_CLASS, pod.nics)
    for kind, count in pod.accelerators:
        selector = f"device.attributes['{DRIVER}'].kind == '{kind}'"
        yield DeviceRequest(accelerator_request(kind), ACCELERATOR_CLASS, count, (selector,))


def common_domain(fabric: fabrics.Fabric, domains: Iterable[str]) -> str:
    """Return the smallest topology domain that contains all of `domains`, or the root if `domains` is empty."""
    paths = [fabric.path(domain) for domain in domains]
    common = fabric.root
    for steps in zip(*paths, strict=False):
        if len(set(steps)) > 1:
            break
        common = steps[0]
    return common
