"""Splits a job's total number of GPUs into pods, for traces that record no pods."""

from collections.abc import Iterable
from dataclasses import dataclass, replace

import numpy as np

from scheduler.core.model import gangs, nodes, plugin_resources, requests
from scheduler.core.model.machine_models import gpu_models
from simulator.trace import jobs
from simulator.trace.jobs import Assumed


@dataclass(frozen=True, slots=True)
class PodSize:
    """The GPUs for each node, and the CPU and memory, that are assumed for pods that a trace does not describe.

    Attributes
    ----------
    gpus_per_node : int
        A pod takes at most this many GPUs.
    cpu_milli, memory_mib : int
        For each GPU. The defaults are a little under one eighth of an HGX or DGX node (96 CPUs, 768 GiB), so that
        they never decide about nodes with eight GPUs.
    gpu_models : tuple of str
        On which a pod insists; none for any.
    slices : tuple of (str, int)
        Slices per GPU of the fleet's nodes, if some advertise slices: see `gpu_slices`.
    spellings : tuple of str
        The fleet's own names of GPU models that have capitals: Slurm's job records have them in lower case.
    splits : bool
        Whether recorded pods with more GPUs are split. They are not where the fleet is still unknown.
    """

    gpus_per_node: int = 8
    cpu_milli: int = 11_000
    memory_mib: int = 90_000
    gpu_models: tuple[str, ...] = ()
    slices: tuple[tuple[str, int], ...] = ()
    spellings: tuple[str, ...] = ()
    splits: bool = True

    def holds(self, gpus: float) -> bool:
        """Return whether a recorded pod with so many GPUs stays whole."""
        return gpus <= self.gpus_per_node or not self.splits

    def request(self, gpus: int) -> requests.PodRequest:
        """Return the request of one pod with whole GPUs."""
        return requests.PodRequest(
            cpu_milli=gpus * self.cpu_milli, memory_mib=gpus * self.memory_mib, gpus=gpus, gpu_models=self.gpu_models
        )

    def share(self, gpu_milli: int) -> requests.PodRequest:
        """Return the request of one pod with a share of a GPU."""
        cpu_milli, memory_mib = self.cpu_milli * gpu_milli // 1000, self.memory_mib * gpu_milli // 1000
        return replace(self.request(1), cpu_milli=cpu_milli, memory_mib=memory_mib, gpu_milli=gpu_milli)


DEFAULT = PodSize()

MOST_GPUS_MILLI = 900
"""Share of a fleet's GPUs that pods cut for it can always use."""


def of_fleet(machines: Iterable[nodes.NodeTopology], gpus_per_pod: int = 0) -> PodSize:
    """Return the largest pods that nearly all machines of a fleet can hold.

    Parameters
    ----------
    gpus_per_pod : int
        At most so many GPUs in a pod; 0 for what the machines have.

    Notes
    -----
    A few odd machines shall not cut the jobs of all others to pieces: pods may be too large for a tenth of the GPUs.
    CPU and memory are not from the trace, so they must not keep a pod from any machine.

    Examples
    --------
    >>> from scheduler.core.model.machine_models import catalog
    >>> hgx, tray = catalog.build_node_of_model("hgx-h100", "a"), catalog.build_node_of_model("gb200-nvl72", "b")
    >>> [of_fleet(machines).gpus_per_node for machines in ([hgx], [hgx, tray], [hgx] * 9 + [tray])]
    [8, 4, 8]
    """
    counted = sorted((machine for machine in machines if machine.gpus), key=lambda machine: -len(machine.gpus))
    if not counted:
        return PodSize(gpus_per_pod or DEFAULT.gpus_per_node)
    reached = np.cumsum([len(machine.gpus) for machine in counted])
    fitting = counted[: int(np.searchsorted(reached, reached[-1] * MOST_GPUS_MILLI / 1000)) + 1]
    slices = tuple(
        (machine.name, plugin_resources.advertised_units_per_gpu(dict(machine.labels))) for machine in counted
    )
    own_models = {machine.gpus[0].model.name for machine in counted} - gpu_models.MODELS.keys()
    return PodSize(
        gpus_per_pod or len(fitting[-1].gpus),
        min(DEFAULT.cpu_milli, *(machine.cpu_milli // len(machine.gpus) for machine in counted)),
        min(DEFAULT.memory_mib, *(machine.memory_mib // len(machine.gpus) for machine in counted)),
        slices=slices if any(count > 1 for _, count in slices) else (),
        spellings=tuple(sorted(name for name in own_models if name != name.lower())),
    )


@dataclass(frozen=True, slots=True)
class Traffic:
    """The share of a training job's run time that it spends on collectives, and the size of their messages.

    Attributes
    ----------
    communication_milli : int
        Share of the run time at the reference bandwidth, once more than one GPU takes part. The default of a quarter
        is an assumption: published profiles of data-parallel training range from a tenth to a half.
    message_bytes : int
        Bytes of one all-reduce: 64 MiB is the order of PyTorch's gradient buckets (25 MiB) and fused buffers.
    """

    communication_milli: int = 250
    message_bytes: int = 64 << 20


def training(gpus: int, size: PodSize = DEFAULT, traffic: Traffic | None = None) -> jobs.JobShape:
    """Return a training job on some GPUs: equal pods where the number divides, else one smaller pod at the end.

    Examples
    --------
    >>> [(role.count, role.request.gpus) for role in training(24).gang.roles]
    [(3, 8)]
    >>> [(role.count, role.request.gpus) for role in training(17).gang.roles]
    [(2, 8), (1, 1)]
    """
    pods = -(-gpus // size.gpus_per_node)
    if gpus % pods == 0:
        roles: tuple[gangs.Role, ...] = (gangs.Role("worker", pods, size.request(gpus // pods)),)
    else:
        full, rest = divmod(gpus, size.gpus_per_node)
        roles = (
            gangs.Role("worker", full, size.request(size.gpus_per_node)),
            gangs.Role("last", 1, size.request(rest)),
        )
    return _job(gangs.Gang(name=f"training-{gpus}", roles=roles), gpus, traffic, Assumed.PODS)


def equal(count: int, gpus: float, size: PodSize = DEFAULT) -> jobs.JobShape:
    """Return a job of equal pods with whole GPUs, or with a share of one each.

    Examples
    --------
    >>> [equal(4, gpus).gang.roles[0].request.total_gpu_milli for gpus in (2, 0.5)]
    [2000, 500]
    """
    request = size.request(int(gpus)) if gpus >= 1 else size.share(max(1, round(gpus * 1000)))
    template = gangs.Gang(name=f"training-{count}x{gpus:g}", roles=(gangs.Role("worker", count, request),))
    return _job(template, count * int(gpus), None, Assumed.DIVISIBLE)


def _job(template: gangs.Gang, gpus: int, traffic: Traffic | None, layout: Assumed) -> jobs.JobShape:
    """Return a job whose whole GPUs talk with each other, if it has several."""
    if gpus <= 1:
        return jobs.JobShape(template, assumed=frozenset({layout, Assumed.RESOURCES}))
    wanted = traffic or Traffic()
    assumed = frozenset({layout, Assumed.RESOURCES, *(() if traffic else (Assumed.TRAFFIC,))})
    return jobs.JobShape(template, wanted.communication_milli, wanted.message_bytes, assumed=assumed)


def recorded(trace: jobs.Trace) -> jobs.Trace:
    """Return a trace without the CPU, memory and traffic that its reader assumed, for whatever is written down."""
    return replace(trace, shapes=tuple(map(_recorded, trace.shapes)))


def _recorded(job_shape: jobs.JobShape) -> jobs.JobShape:
    if Assumed.TRAFFIC in job_shape.assumed:
        job_shape = replace(job_shape, communication_milli=0, message_bytes=0)
    return (
        _with_resources(job_shape, PodSize(cpu_milli=0, memory_mib=0))
        if Assumed.RESOURCES in job_shape.assumed
        else job_shape
    )


def completed(job_shape: jobs.JobShape, size: PodSize) -> jobs.JobShape:
    """Undo `recorded` for a fleet: assume what the first reader would have. Values that somebody has filled in stay."""
    if not job_shape.assumed:
        return job_shape
    pods, assumed = [role.request for role in job_shape.gang.roles], set(job_shape.assumed)
    if Assumed.RESOURCES in assumed and any(pod.cpu_milli or pod.memory_mib for pod in pods):
        assumed &= {Assumed.TRAFFIC}
    if job_shape.communication_milli or job_shape.message_bytes:
        assumed.discard(Assumed.TRAFFIC)
    if Assumed.TRAFFIC in assumed:
        usual = Traffic()
        job_shape = replace(job_shape, communication_milli=usual.communication_milli, message_bytes=usual.message_bytes)
    too_large = Assumed.DIVISIBLE in assumed and not size.holds(max(pod.gpus for pod in pods))
    if (Assumed.PODS in assumed or too_large) and all(pod.kind is requests.RequestKind.WHOLE for pod in pods):
        named = {model for pod in pods for model in pod.gpu_models}
        named |= {name for name in size.spellings if name.lower() in map(str.lower, named)}
        cut = training(round(jobs.gpus_of(job_shape.gang)), replace(size, gpu_models=tuple(sorted(named))))
        roles = tuple(replace(role, request=replace(role.request, nics=pods[0].nics)) for role in cut.gang.roles)
        job_shape = replace(job_shape, gang=replace(job_shape.gang, roles=roles))
        assumed.add(Assumed.RESOURCES)
    job_shape = replace(job_shape, assumed=frozenset(assumed))
    return _with_resources(job_shape, size) if Assumed.RESOURCES in assumed else job_shape


def _with_resources(job_shape: jobs.JobShape, size: PodSize) -> jobs.JobShape:
    roles = []
    for role in job_shape.gang.roles:
        cpu, memory = (each * role.request.total_gpu_milli // 1000 for each in (size.cpu_milli, size.memory_mib))
        roles.append(replace(role, request=replace(role.request, cpu_milli=cpu, memory_mib=memory)))
    return replace(job_shape, gang=replace(job_shape.gang, roles=tuple(roles)))


def with_assumed_resources(trace: jobs.Trace, size: PodSize) -> jobs.Trace:
    """Return a trace whose pods have the CPU and memory of `size`, marked as assumed."""
    shapes = (
        replace(_with_resources(job_shape, size), assumed=frozenset({Assumed.RESOURCES})) for job_shape in trace.shapes
    )
    return replace(trace, shapes=tuple(shapes))
