"""Reads a ScoringPolicy's `expectedPods`, which take precedence over the learned pod mix."""

from collections import Counter
from collections.abc import Iterable
from typing import Annotated

import pydantic
from pydantic import alias_generators

from scheduler.core.model import devices, nodes, requests
from scheduler.core.placement.pricing import targets
from scheduler.core.snapshot import topologies

MAX_KINDS = targets.MAX_KINDS
"""The maximum number of pod kinds in a policy. Pricing this many shares takes the control loop up to a second."""

Integer = Annotated[int, pydantic.Field(strict=True)]


class ExpectedPod(pydantic.BaseModel):
    """One kind of pod."""

    model_config = pydantic.ConfigDict(
        frozen=True, extra="forbid", alias_generator=alias_generators.to_camel, populate_by_name=True
    )

    count: Integer = pydantic.Field(ge=1, le=10**9, description="How often such pods occur. Only the ratios matter.")
    gpus: Integer = pydantic.Field(
        ge=0, le=nodes.MAX_GPUS, description="The number of GPUs, or of MIG partitions, that the pod requests."
    )
    gpu_milli: Integer = pydantic.Field(
        devices.WHOLE_GPU_MILLI,
        ge=1,
        le=devices.WHOLE_GPU_MILLI,
        description="For a pod that shares one GPU, its fraction in thousandths.",
    )
    mig: str = pydantic.Field("", max_length=253, description="The MIG profile, such as 1g.10gb.")
    cpu_milli: Integer = pydantic.Field(
        0, ge=0, le=10**7, description="The pod's CPU request, in thousandths of a core."
    )
    gpu_models: tuple[str, ...] = pydantic.Field(
        (), description="The pod runs only on these GPU models, named in full, such as H100-SXM5-80GB."
    )

    @pydantic.model_validator(mode="after")
    def _validate_gpu_fields(self) -> ExpectedPod:
        if self.gpu_milli < devices.WHOLE_GPU_MILLI and (self.gpus != 1 or self.mig):
            raise ValueError(
                "a GPU fraction applies to exactly one whole GPU; set gpus to 1 and remove mig, or remove gpuMilli"
            )
        if self.mig and not self.gpus:
            raise ValueError("mig needs at least one partition; set gpus to the number of partitions")
        return self

    def to_pod_request(self, present: Iterable[str]) -> requests.PodRequest:
        """Convert to a `PodRequest`, adding the prefixed device-plugin names in `present` of the same GPU models."""
        same = (name for name in present if name.rpartition(":")[2] in self.gpu_models)
        models = tuple(sorted({*self.gpu_models, *same}))
        return requests.PodRequest(self.cpu_milli, 0, self.gpus, self.gpu_milli, self.mig, gpu_models=models)


def to_target_workload(pods: Iterable[ExpectedPod], fleet: topologies.Topology) -> targets.TargetWorkload:
    """Convert a ScoringPolicy's ``expectedPods`` into the counted mix of requests for which scoring keeps capacity usable."""
    present = {gpu.model.name for hardware_layout in fleet.shapes for gpu in hardware_layout.machine.gpus}
    return targets.build_workload_from_requests((each.to_pod_request(present), each.count) for each in pods)


def expected_pods_from_requests(pods: Iterable[tuple[requests.PodRequest, int]]) -> tuple[ExpectedPod, ...]:
    """Convert pod requests to a ScoringPolicy's ``expectedPods``, merging rare ones and skipping what it cannot express."""
    counts: Counter[requests.PodRequest] = Counter()
    for pod, count in pods:
        try:
            counts[_to_expected_pod(pod, 1).to_pod_request(())] += count
        except pydantic.ValidationError:
            continue
    if len(counts) > MAX_KINDS:
        counts = Counter(
            {
                item.pod: item.count
                for item in targets.build_workload_from_requests(counts.items()).with_rare_kinds_merged().items
            }
        )
    return tuple(_to_expected_pod(pod, count) for pod, count in counts.most_common())


def _to_expected_pod(pod: requests.PodRequest, count: int) -> ExpectedPod:
    return ExpectedPod(
        count=count, **{name: getattr(pod, name) for name in ExpectedPod.model_fields if name != "count"}
    )
