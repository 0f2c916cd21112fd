"""Settings of ``muster-scheduler observe``; each is an option, a variable ``MUSTER_<NAME>``, and a key of the settings file."""

from typing import Annotated, Literal

import pydantic

from scheduler.installation import observer_findings

Port = Annotated[int, pydantic.Field(ge=0, le=65535)]


class Config(pydantic.BaseModel):
    """How the observer runs."""

    model_config = pydantic.ConfigDict(extra="forbid", frozen=True)

    folder: str = pydantic.Field("muster-record", description="Folder of the record; one that is there is continued.")
    record_mib: Annotated[int, pydantic.Field(ge=1, le=1 << 20)] = pydantic.Field(
        128, description="MiB of past jobs and nodes; above that the oldest quarter of the time is dropped."
    )
    kubeconfig: str = pydantic.Field(
        "", description="Kubeconfig file; the usual ones or the pod's account where empty."
    )
    record_port: Port = pydantic.Field(
        observer_findings.RECORD_PORT,
        description="Port of 127.0.0.1 from which `kubectl muster report` fetches the record.",
    )
    host: str = pydantic.Field("0.0.0.0", description="Address of the probes, which name nothing of the cluster.")
    health_port: Port = pydantic.Field(9446, description="Their port.")
    extra_drivers: str = pydantic.Field(
        "",
        description="DRA drivers whose whole devices count as GPUs, beside those of NVIDIA, AMD, Intel and Google; "
        "joined by commas.",
    )
    level_labels: str = pydantic.Field(
        "", description="Node labels of the topology, coarsest first, joined by commas; empty finds the usual ones."
    )
    sync_s: Annotated[float, pydantic.Field(gt=0, le=3600)] = pydantic.Field(
        120.0, description="Seconds after which the start fails if a list does not advance."
    )
    log_level: Literal["debug", "info", "warning", "error"] = pydantic.Field("info", description="Least level logged.")
