"""Settings of ``muster-scheduler observe``; each is an option, a variable ``MUSTER_<NAME>``, and a key of the settings file."""

from typing import Annotated, Literal

import pydantic

from scheduler.core.model import default_settings, plugin_resources
from scheduler.programs.installation import observer_findings

Port = Annotated[int, pydantic.Field(ge=0, le=65535)]


class Config(pydantic.BaseModel):
    """How the observer runs."""

    model_config = pydantic.ConfigDict(extra="forbid", frozen=True)

    folder: str = pydantic.Field(
        "muster-record", description="Directory for the record. An existing record is continued."
    )
    record_mib: Annotated[int, pydantic.Field(ge=1, le=1 << 20)] = pydantic.Field(
        128,
        description=(
            "Maximum size of the record in MiB. When the record exceeds this size, the oldest quarter of the "
            "recorded time is dropped."
        ),
    )
    backup_config_map: Annotated[str, pydantic.Field(pattern=r"^([a-z0-9-]+/[a-z0-9.-]+)?$")] = pydantic.Field(
        "",
        description=(
            "NAMESPACE/NAME of an existing ConfigMap in which the observer keeps a backup of the newest part of the "
            "record. If --folder has no record, the observer continues from the backup."
        ),
    )
    decisions_mib: Annotated[int, pydantic.Field(ge=1, le=1 << 30)] = pydantic.Field(
        512,
        description=(
            "Maximum size in MiB of the decision logs that the scheduler sends with --audit-to-observer. They are "
            "compressed when they reach it, and then the oldest are deleted."
        ),
    )
    beside_scheduler: bool = pydantic.Field(
        False,
        description="Also record Tenants and ScoringPolicies. Use this if Muster's scheduler runs in this cluster.",
    )
    scheduler_settings: Annotated[str, pydantic.Field(pattern=r"^([a-z-]+=[^,=]*(,|$))*$")] = pydantic.Field(
        "",
        description=(
            "With --beside-scheduler: the scheduler's options for its queue, such as preempt=offer,queue=skip. "
            "The record states them, and the simulator replays it with them."
        ),
    )
    kubeconfig: str = pydantic.Field(
        "",
        description="Path to the kubeconfig file. If empty, the default kubeconfig or the pod's service account is used.",
    )
    record_port: Port = pydantic.Field(
        observer_findings.RECORD_PORT,
        description="Port on 127.0.0.1 from which `kubectl muster` fetches the record and the decision logs.",
    )
    host: str = pydantic.Field(
        "0.0.0.0", description="IP address on which the health probes are served. They expose no cluster data."
    )
    health_port: Port = pydantic.Field(9446, description="Port of the health probes.")
    extra_accelerators: Annotated[str, pydantic.Field(pattern=plugin_resources.RESOURCE_LIST_PATTERN)] = pydantic.Field(
        "",
        description=(
            "Comma-separated resources of device plugins that count as whole GPUs, in addition to the well-known ones, "
            "such as huawei.com/Ascend910."
        ),
    )
    extra_drivers: str = pydantic.Field(
        "",
        description=(
            "Comma-separated DRA drivers whose whole devices count as GPUs, in addition to those of NVIDIA, AMD, "
            "Intel and Google."
        ),
    )
    level_labels: str = pydantic.Field(
        "",
        description=(
            "Comma-separated node labels that define the topology levels, from largest to smallest. If empty, "
            "well-known labels are detected."
        ),
    )
    sync_s: Annotated[float, pydantic.Field(gt=0, le=3600)] = pydantic.Field(
        120.0, description="Startup timeout in seconds for a list request that makes no progress."
    )
    log_level: Literal["debug", "info", "warning", "error"] = pydantic.Field(
        "info", description="Minimum severity of the messages that are logged."
    )

    @property
    def settings(self) -> dict[str, str] | None:
        """The scheduler's options by name, or None if Muster only observes.

        `preempt` and `charge` are always stated, because a record without them means `offer` and `requested`.
        """
        defaults = {"preempt": default_settings.PREEMPT, "charge": default_settings.CHARGE}
        pairs = (each.partition("=") for each in self.scheduler_settings.split(",") if each)
        return defaults | {name: value for name, _, value in pairs} if self.beside_scheduler else None
