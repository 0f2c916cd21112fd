"""``PriorityOverride``: another priority for one workload.

It is cluster-scoped, so that no Role of a namespace can grant it, not even one with wildcards.
"""

from typing import Annotated, Literal

import pydantic

from scheduler.common import document
from scheduler.controller.documents import interfaces
from scheduler.core.model.queue_controls import PriorityOverride, Target
from scheduler.inputs.policies import envelopes

Name = Annotated[str, pydantic.Field(min_length=1, max_length=253)]


class Workload(pydantic.BaseModel):
    """A pod, or an owner of pods that Muster reads, such as a Job, a JobSet or a Deployment."""

    model_config = document.STRICT

    api_version: Name = pydantic.Field(description="Its API version, such as batch/v1.")
    kind: Name = pydantic.Field(description="Its kind.")
    namespace: Name = pydantic.Field(description="Its namespace.")
    name: Name = pydantic.Field(description="Its name.")
    uid: Name = pydantic.Field(
        description="Its UID. A later workload of the same name has a different UID, and is not affected."
    )


class Spec(pydantic.BaseModel):
    """Which workload gets which priority."""

    model_config = document.STRICT

    workload: Workload
    priority: int = pydantic.Field(
        ge=-(10**9),
        le=10**9,
        strict=True,
        description=(
            "A number like the value of a PriorityClass. A workload with a raised priority goes first in the queue, "
            "and can preempt lower-priority workloads or take their place within the quota. A lowered priority only "
            "moves the workload back in the queue."
        ),
    )


class _Document(envelopes.Envelope[Literal["PriorityOverride"], Name]):
    spec: Spec


RESOURCE = interfaces.Resource(
    "priorityoverrides",
    Spec,
    "Changes the priority of a workload. A raised priority acts like a PriorityClass, so the workload can preempt "
    "others. If a workload has several overrides, the newest applies. Muster deletes an override when the workload "
    "is gone.",
    columns=(
        interfaces.Column("Namespace", "string", ".spec.workload.namespace"),
        interfaces.Column("Kind", "string", ".spec.workload.kind"),
        interfaces.Column("Workload", "string", ".spec.workload.name"),
        interfaces.Column("Priority", "integer", ".status.accepted.priority"),
    ),
)


def read(source: document.Document) -> PriorityOverride:
    whole = source.check(_Document)
    return PriorityOverride(whole.metadata.name, Target(**dict(whole.spec.workload)), whole.spec.priority)


def apply(loop: interfaces.Loop, in_force: interfaces.InForce, _now: float) -> None:
    loop.cache.admission.set_overrides(in_force.objects(KIND).values())


KIND: interfaces.Kind[PriorityOverride] = interfaces.Kind("PriorityOverride", read, apply, RESOURCE)
