"""Parses the ``Quotas`` document, which gives each tenant's GPU quota to the live scheduler and to replays."""

from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Literal, NamedTuple

import pydantic

from scheduler.common import bad_input, document
from scheduler.core.gang import queue_config

Count = Annotated[int, pydantic.Field(ge=0, le=10_000_000, strict=True)]


class QuotaError(bad_input.BadInput):
    """The input is not a valid Quotas document."""


class _Frozen(pydantic.BaseModel):
    model_config = document.STRICT


class Tenant(_Frozen):
    """A tenant's guaranteed GPUs (`nominal`), how many more it may borrow, and which other namespaces may select it."""

    name: Annotated[str, pydantic.Field(min_length=1)]
    nominal: Count
    borrow: Count = 0
    namespaces: tuple[Annotated[str, pydantic.Field(min_length=1)], ...] = ()


class QuotaSpec(_Frozen):
    """The quotas of all tenants. Gangs of an unlisted tenant never start."""

    tenants: Annotated[list[Tenant], pydantic.Field(min_length=1)]


class Quotas(_Frozen):
    """One quota document."""

    api_version: Annotated[Literal["muster.dev/v1alpha1"], pydantic.Field(alias="apiVersion")]
    kind: Literal["Quotas"]
    spec: QuotaSpec


class QuotaFile(NamedTuple):
    """A valid document: the quotas for the decision machine, and by tenant the namespaces whose pods may select it."""

    quotas: tuple[queue_config.Quota, ...]
    namespaces: Mapping[str, tuple[str, ...]]


def read(path: Path, error: type[bad_input.BadInput] = QuotaError) -> tuple[queue_config.Quota, ...]:
    """Read a quota document.

    Raises
    ------
    BadInput
        Of the class `error`.
    """
    return checked(document.read(path, error))


def checked(source: document.Document) -> tuple[queue_config.Quota, ...]:
    """Return only the quotas of a document, as a replay needs them. Its jobs have their tenants already."""
    return parse(source).quotas


def parse(source: document.Document) -> QuotaFile:
    """Validate a Quotas document. Raise `BadInput` if it is invalid or lists a tenant twice."""
    tenants = source.check(Quotas).spec.tenants
    seen: set[str] = set()
    for row, tenant in enumerate(tenants):
        if tenant.name in seen:
            raise source.fault(("spec", "tenants", row, "name"), "the tenant has two quotas", tenant.name)
        seen.add(tenant.name)
    quotas = tuple(queue_config.Quota(tenant.name, tenant.nominal, tenant.borrow) for tenant in tenants)
    return QuotaFile(quotas, {tenant.name: tenant.namespaces for tenant in tenants})
