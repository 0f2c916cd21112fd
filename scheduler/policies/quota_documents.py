"""``Quotas``: the GPUs of each tenant, as one document for the live scheduler and for replays."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Literal

import pydantic

from scheduler.common import bad_input, document
from scheduler.gang import queue_config

Count = Annotated[int, pydantic.Field(ge=0, le=10_000_000, strict=True)]


class QuotaError(bad_input.BadInput):
    """Input that is no valid Quotas document."""


class _Frozen(pydantic.BaseModel):
    model_config = document.STRICT


class Tenant(_Frozen):
    """GPUs that a tenant always gets back, and GPUs that it may borrow beyond them."""

    name: Annotated[str, pydantic.Field(min_length=1)]
    nominal: Count
    borrow: Count = 0


class QuotaSpec(_Frozen):
    """Quotas; a tenant that is not named waits for ever."""

    tenants: Annotated[list[Tenant], pydantic.Field(min_length=1)]


class Quotas(_Frozen):
    """One quota document."""

    api_version: Annotated[Literal["muster.dev/v1alpha1"], pydantic.Field(alias="apiVersion")]
    kind: Literal["Quotas"]
    spec: QuotaSpec


def read(path: Path, error: type[bad_input.BadInput] = QuotaError) -> tuple[queue_config.Quota, ...]:
    """Read a quota document.

    Raises
    ------
    BadInput
        Of the class `error`.
    """
    return checked(document.read(path, error))


def checked(source: document.Document) -> tuple[queue_config.Quota, ...]:
    """Return the quotas of a document, or raise its error."""
    tenants = source.check(Quotas).spec.tenants
    seen: set[str] = set()
    for row, tenant in enumerate(tenants):
        if tenant.name in seen:
            raise source.fault(("spec", "tenants", row, "name"), "two quotas of one tenant", tenant.name)
        seen.add(tenant.name)
    return tuple(queue_config.Quota(tenant.name, tenant.nominal, tenant.borrow) for tenant in tenants)
