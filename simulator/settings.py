"""The ``Quotas``, ``Tenant`` and ``Faults`` documents of a replay."""

from pathlib import Path
from typing import Annotated, Literal

import pydantic

from scheduler.common import bad_input, document, lazy_imports
from scheduler.core.gang import queue_config, tenant_specs
from simulator import faults, recorded_faults
from simulator.trace import content, jobs

with lazy_imports.deferred():  # Only a replay with quotas needs these.
    from scheduler.inputs.policies import quota_documents, tenant_documents
    from simulator.fleet import cluster_queues

Seconds = Annotated[float, pydantic.Field(ge=0, le=1e12, allow_inf_nan=False)]

OTHER_KINDS = ("ScoringPolicy", "Reservation", "QueueStop", "PriorityOverride")
"""Muster's objects that administrators keep beside their Tenants."""


class SettingsError(bad_input.BadInput):
    """Input that is no valid Quotas or Faults document."""


class _Frozen(pydantic.BaseModel):
    model_config = document.STRICT


class Window(_Frozen):
    """A domain or node that is out of service for a time, and unschedulable from `notice_s` before."""

    domain: str
    start_s: Seconds
    notice_s: Seconds = 0.0
    duration_s: Annotated[float, pydantic.Field(gt=0, le=1e12, allow_inf_nan=False)]


class FaultSpec(_Frozen):
    """Mean times between failures of one unit, 0 for never; see `faults.Faults`."""

    gpu_mtbf_s: Seconds = 0.0
    node_mtbf_s: Seconds = 0.0
    domain_mtbf_s: Seconds = 0.0
    domain_level: str = "rack"
    repair_s: Annotated[float, pydantic.Field(gt=0, le=1e12, allow_inf_nan=False)] = 3600.0
    checkpoint_s: Seconds = 0.0
    restart_s: Seconds = 0.0
    save_s: Seconds = 60.0
    maintenance: list[Window] = []
    recorded: str = ""
    recorded_nodes: Annotated[int, pydantic.Field(ge=0, le=1_000_000)] = 0
    node_health: bool = True


class Faults(_Frozen):
    """One fault document."""

    api_version: Annotated[Literal["muster.dev/v1alpha1"], pydantic.Field(alias="apiVersion")]
    kind: Literal["Faults"]
    spec: FaultSpec


def quotas(path: Path) -> tuple[queue_config.Quota, ...]:
    """Read a quota document, or ClusterQueues of Kueue.

    Raises
    ------
    SettingsError
    """
    parts = list(content.file_parts(path, SettingsError))
    if queues := [queue for part in parts for queue in cluster_queues.listed(part)]:
        return cluster_queues.quotas(parts[0], queues)
    return quota_documents.read(path, SettingsError)


def quota_notes(path: Path) -> list[str]:
    """Return which limits of the ClusterQueues in a valid quota file are not replayed."""
    return cluster_queues.notes(list(content.file_parts(path, SettingsError)))


def tenants(path: Path) -> tuple[tuple[queue_config.Quota, ...], tuple[tenant_specs.Tenant, ...]]:
    """Read Tenant objects, with at most one quota document among them; else as `quotas` does.

    Objects of other kinds are skipped, so that the file can be the one that a cluster gets.

    Raises
    ------
    SettingsError
    """
    if not any(_has_tenant(part.value) for part in content.file_parts(path, SettingsError)):
        return quotas(path), ()
    rows: tuple[queue_config.Quota, ...] = ()
    found: dict[str, tenant_specs.Tenant] = {}
    for source in document.read_objects(path, SettingsError):
        if isinstance(source.value, dict) and source.value.get("kind") == "Quotas" and not rows:
            rows = quota_documents.checked(source)
            continue
        if _is_unrelated(source.value):
            continue
        tenant = tenant_documents.checked(source)
        if found.setdefault(tenant.name, tenant) is not tenant:
            raise source.fault(("metadata", "name"), "two tenants have this name", tenant.name, "merge them")
    return rows, tuple(found[name] for name in sorted(found))


def _is_unrelated(value: object) -> bool:
    """Return whether an object is certainly no quota. A misspelled Tenant or a ClusterQueue must not be lost silently."""
    if not isinstance(value, dict) or not isinstance(kind := value.get("kind"), str):
        return False
    if str(value.get("apiVersion", "muster.dev/")).startswith("muster.dev/"):
        return kind in OTHER_KINDS
    return kind not in (tenant_documents.KIND, "Quotas", "ClusterQueue")


def _has_tenant(value: object) -> bool:
    if not isinstance(value, dict):
        return False
    items = value.get("items")
    return value.get("kind") == tenant_documents.KIND or (isinstance(items, list) and any(map(_has_tenant, items)))


def eviction_costs(trace: jobs.Trace | None) -> faults.Faults:
    """Return what an eviction costs without a fault document: all work so far, unless the run times have paid for it."""
    return faults.NO_LOST_WORK if trace is not None and trace.has_lost_work else faults.Faults()


def broken(path: Path) -> faults.Faults:
    """Read a fault document, or a fault trace by itself.

    Raises
    ------
    SettingsError
    """
    if recorded_faults.is_trace(path):
        return faults.Faults(recorded=recorded_faults.read(path))
    source = document.read(path, SettingsError)
    spec = source.check(Faults).spec
    outages = recorded_faults.read(path.parent / spec.recorded) if spec.recorded else ()
    if 0 < spec.recorded_nodes < (named := len({each.node for each in outages})):
        problem, remedy = f"the record names {named} nodes", "give the size of the recorded cluster"
        raise source.fault(("spec", "recordedNodes"), problem, spec.recorded_nodes, remedy)
    windows = tuple(faults.Maintenance(w.domain, w.start_s, w.duration_s, w.notice_s) for w in spec.maintenance)
    rest = spec.model_dump(exclude={"maintenance", "recorded"})
    return faults.Faults(**rest, maintenance=windows, recorded=outages)
