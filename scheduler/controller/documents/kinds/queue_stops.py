"""``QueueStop``: no new starts for a tenant or the cluster.

It is no field of the Tenant, because many tenants have no object, and a GitOps tool would revert the field.
"""

from dataclasses import replace
from typing import Annotated, Literal

import pydantic

from scheduler.common import document
from scheduler.common.apiserver import timestamps
from scheduler.controller.documents import interfaces
from scheduler.core.model.queue_controls import QueueStop
from scheduler.inputs.policies import envelopes

Name = Annotated[str, pydantic.Field(min_length=1, max_length=253)]


class Spec(pydantic.BaseModel):
    """Which gangs are prevented from starting, and why."""

    model_config = document.STRICT

    tenant: Name | None = pydantic.Field(
        None, description="Stops the queue for this tenant and its descendants. Set either tenant or cluster."
    )
    cluster: bool = pydantic.Field(False, description="If true, stops the queue for all tenants.")
    reason: str = pydantic.Field("", max_length=200, description="Shown in the status of the waiting gangs.")


class _Document(envelopes.Envelope[Literal["QueueStop"], Name]):
    spec: Spec


RESOURCE = interfaces.Resource(
    "queuestops",
    Spec,
    "Prevents new gangs from starting, for one tenant or for the whole cluster, until you delete the QueueStop. "
    "Running gangs are not evicted, and waiting gangs keep their positions.",
    columns=(
        interfaces.Column("Tenant", "string", ".status.accepted.tenant"),
        interfaces.Column("Reason", "string", ".status.accepted.reason"),
    ),
)


def read(source: document.Document) -> QueueStop:
    whole = source.check(_Document)
    spec = whole.spec
    if spec.cluster == bool(spec.tenant):
        remedy = "set either tenant or cluster: true"
        raise source.fault(
            ("spec", "tenant"), "a QueueStop must apply to either one tenant or the cluster", remedy=remedy
        )
    if not spec.reason.isprintable():
        raise source.fault(("spec", "reason"), "has a control character", remedy="write one line of text")
    return QueueStop(whole.metadata.name, spec.tenant or "", spec.reason)


def apply(loop: interfaces.Loop, in_force: interfaces.InForce, _now: float) -> None:
    stops = []
    for name, stop in in_force.objects(KIND).items():
        metadata = loop.cache.store[RESOURCE.name]["", name]["metadata"]
        stops.append(replace(stop, uid=metadata["uid"], created=timestamps.seconds(metadata["creationTimestamp"])))
    loop.cache.admission.set_stops(stops)


KIND: interfaces.Kind[QueueStop] = interfaces.Kind("QueueStop", read, apply, RESOURCE)
