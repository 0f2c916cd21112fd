"""Parses ``Tenant`` documents, each a node in the tree of tenants, for the live scheduler and for replays."""

import re
from collections.abc import Mapping
from typing import Annotated, Literal

import pydantic

from scheduler.common import document
from scheduler.core.gang import tenant_specs
from scheduler.core.gang.tenants import cluster_models
from scheduler.core.model import time_limits
from scheduler.inputs.policies import envelopes

KIND = "Tenant"

MOST_GPUS = 10_000_000

PERCENT = re.compile(r"([0-9]{1,3}(?:\.[0-9]{1,4})?) ?%", re.ASCII)

NAME = r"^[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$"
"""A tenant's name must be a valid label value, because pods select their tenant by a label."""

Amount = Annotated[int, pydantic.Field(strict=True)] | Annotated[str, pydantic.Field(strict=True)]
Weight = Annotated[float, pydantic.Field(ge=0.001, le=1_000_000, strict=True)]
Text = Annotated[str, pydantic.Field(min_length=1)]


class Quota(pydantic.BaseModel):
    """A quota for one GPU model, or for all together. An amount is a number of GPUs, or a percentage such as 25%."""

    model_config = document.STRICT

    gpu_model: str = pydantic.Field(
        "",
        description="The GPU model, as in the node label nvidia.com/gpu.product or the metric muster_gpus. If "
        "omitted, all models count together. A tenant whose quotas all name a model cannot use any other model.",
    )
    nominal: Amount | None = pydantic.Field(
        None,
        description="The GPUs that the tenant is guaranteed, as a number or as a percentage of the cluster such as "
        "25%. A parent's quota includes those of its children.",
    )
    borrowing_limit: Amount | None = pydantic.Field(
        None,
        description="How many idle GPUs the tenant may borrow beyond its nominal quota. If omitted, there is no limit.",
    )
    lending_limit: Amount | None = pydantic.Field(
        None,
        description="How much of the tenant's idle nominal quota others may borrow. The default is all of it.",
    )


class Spec(pydantic.BaseModel):
    """The place of a tenant in the tree, its quotas and its weight."""

    model_config = document.STRICT

    parent: str = pydantic.Field(
        "", description="The name of the parent Tenant. Only tenants without children can run gangs."
    )
    weight: Weight = pydantic.Field(
        1.0, description="Sibling tenants borrow idle GPUs in proportion to this weight. The default is 1."
    )
    quotas: tuple[Quota, ...] = pydantic.Field(
        (),
        description=(
            "The tenant's quotas, at most one for each GPU model. A tenant without quotas is guaranteed only the "
            "GPUs that are guaranteed to its children, and may borrow without limit."
        ),
    )
    namespaces: tuple[Text, ...] = pydantic.Field(
        (),
        description='The namespaces whose pods may select this tenant with the label muster.dev/tenant; "*" means '
        "all. A namespace that has the tenant's name, or that has this label itself, does not need to be listed.",
    )
    half_life: str | None = pydantic.Field(
        None,
        description=(
            "How quickly past borrowing stops counting towards the fair share, as a half-life such as 7d. With 0s, "
            "past borrowing is ignored. It is inherited from the parent, and the default is 1d."
        ),
    )
    gpu_weights: Mapping[str, Weight] = pydantic.Field(
        {},
        description="How much a GPU of each model counts towards the fair share. It is inherited from the parent, and "
        "the default is the GPU's memory divided by 80 GB.",
    )
    min_runtime: str | None = pydantic.Field(
        None,
        description="A gang is not preempted until it has run this long, such as 10m. It is inherited from the "
        "parent; 0s turns it off.",
    )
    soft_time_limit: str | None = pydantic.Field(
        None,
        description=(
            "A gang that has run this long is preempted when another gang is waiting. It is inherited from the "
            "parent; 0s turns it off."
        ),
    )
    idle_time_limit: str | None = pydantic.Field(
        None,
        description=(
            "A gang whose GPUs stay idle for this long after the warning is preempted when another gang is waiting, "
            "even within the nominal quota. This requires the scheduler's prometheus setting. It is inherited from the "
            "parent; 0s turns it off."
        ),
    )
    time_limit: str | None = pydantic.Field(
        None,
        description="A gang is evicted when it has run this long, such as 7d. It is inherited from the parent; 0s "
        "turns it off.",
    )
    resumable: pydantic.StrictBool | None = pydantic.Field(
        None,
        description="Whether the tenant's jobs can resume from a checkpoint, unless their annotation "
        "muster.dev/resumable says otherwise. It is inherited from the parent, and the default is false.",
    )


class _Document(envelopes.Envelope[Literal["Tenant"], str]):
    spec: Spec | None = None


def checked(source: document.Document) -> tenant_specs.Tenant:
    """Validate a Tenant document and convert it to a `tenant_specs.Tenant`, or raise `BadInput`."""
    written = document.as_written(source).check(_Document)
    name, spec = written.metadata.name, written.spec or Spec()
    if not re.fullmatch(NAME, name):
        remedy = "use at most 63 letters, digits, dashes and dots"
        raise source.fault(
            ("metadata", "name"),
            "the name is not a valid label value, so pods could not select this tenant",
            name,
            remedy,
        )
    if spec.parent == name:
        raise source.fault(
            ("spec", "parent"), "a tenant can't be its own parent", name, "choose another parent, or remove spec.parent"
        )
    models = [cluster_models.canonical_model_name(quota.gpu_model) for quota in spec.quotas]
    for row, model in enumerate(models):
        if model in models[:row]:
            problem = f"two quotas for {spec.quotas[row].gpu_model or 'all models together'}"
            raise source.fault(("spec", "quotas", row), problem, remedy="merge them")
    return tenant_specs.Tenant(
        name,
        spec.parent,
        float(spec.weight),
        tuple(_quota(source, row, quota) for row, quota in enumerate(spec.quotas)),
        _duration_s(source, "halfLife", spec.half_life),
        tuple(sorted((model, float(weight)) for model, weight in spec.gpu_weights.items())),
        tuple(sorted(set(spec.namespaces))),
        time_limits.TimeLimits(
            _duration_s(source, "minRuntime", spec.min_runtime),
            _duration_s(source, "softTimeLimit", spec.soft_time_limit),
            _duration_s(source, "timeLimit", spec.time_limit),
            _duration_s(source, "idleTimeLimit", spec.idle_time_limit),
        ),
        spec.resumable,
    )


def _duration_s(source: document.Document, field: str, text: str | None) -> float | None:
    try:
        return None if text is None else time_limits.parse_duration_s(text)
    except ValueError as remedy:
        raise source.fault(("spec", field), "no duration", text, str(remedy)) from None


def _quota(source: document.Document, row: int, quota: Quota) -> tenant_specs.GpuQuota:
    def amount(field: str, value: int | str | None) -> tenant_specs.Amount | None:
        if value is None:
            return None
        text = str(value)
        if (percent := PERCENT.fullmatch(text)) and float(percent[1]) <= 100:
            return tenant_specs.Amount(float(percent[1]), percent=True)
        if re.fullmatch("[0-9]{1,8}", text) and int(text) <= MOST_GPUS:
            return tenant_specs.Amount(float(text))
        remedy = "write a whole number of GPUs, or a percentage up to 100%"
        raise source.fault(("spec", "quotas", row, field), "is not a valid amount of GPUs", value, remedy)

    return tenant_specs.GpuQuota(
        quota.gpu_model,
        amount("nominal", quota.nominal),
        amount("borrowingLimit", quota.borrowing_limit),
        amount("lendingLimit", quota.lending_limit),
    )
