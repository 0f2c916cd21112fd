"""Settings of ``muster-gateway scaler``; each is an option, a variable ``MUSTER_<NAME>``, and a key of the settings file."""

from pathlib import Path
from typing import Annotated, Literal

import pydantic

from muster_gateway.config import Port
from muster_gateway.scaling import room_counts
from scheduler.common import scheduler_client


class ScalerSettings(pydantic.BaseModel):
    """The settings of ``muster-gateway scaler``."""

    model_config = pydantic.ConfigDict(extra="forbid", frozen=True)

    kubeconfig: str = pydantic.Field(
        "", description="Path to the kubeconfig file. If empty, the pod's service account is used."
    )
    scheduler: str = pydantic.Field(
        scheduler_client.SERVICE,
        description="The scheduler's Service, which is reached through the API server's proxy, or the scheduler's URL.",
    )
    scheduler_ca: str = pydantic.Field(
        "", description="PEM file with the CA certificates that verify the scheduler's URL."
    )
    host: str = pydantic.Field("0.0.0.0", description="IP address on which both ports listen.")
    port: Port = pydantic.Field(9455, description="Port for KEDA (gRPC).")
    metrics_port: Port = pydantic.Field(9456, description="Port for Prometheus and probes.")
    protect: bool = pydantic.Field(
        True,
        description=(
            "Require a client certificate from KEDA and a token from Prometheus. If disabled, anyone can ask about any "
            "workload, and the ports use TLS only with --tls-certificate."
        ),
    )
    namespace: str = pydantic.Field(
        "muster-system", description="Namespace of the scaler's Service and of --tls-secret."
    )
    tls_secret: str = pydantic.Field(
        "muster-scaler-tls", description="Secret in which the scaler stores certificates that it generates and renews."
    )
    keda_secret: Annotated[str, pydantic.Field(pattern=r"^[a-z0-9-]+/[a-z0-9.-]+$")] = pydantic.Field(
        "keda/muster-scaler-client",
        description="Secret, as NAMESPACE/NAME, to which the scaler copies the client certificate that it generates for KEDA.",
    )
    tls_certificate: str = pydantic.Field(
        "", description="PEM file with your own serving certificate, to use instead of --tls-secret."
    )
    tls_key: str = pydantic.Field("", description="PEM file with the private key of --tls-certificate.")
    client_ca: str = pydantic.Field(
        "", description="With --tls-certificate, a PEM file with the CA that has signed KEDA's client certificate."
    )
    steady_s: Annotated[float, pydantic.Field(ge=0, le=86_400)] = pydantic.Field(
        room_counts.STEADY_S,
        description="Time in seconds for which capacity must stay free before more replicas are requested.",
    )
    log_level: Literal["debug", "info", "warning", "error"] = pydantic.Field(
        "info", description="Minimum severity of the messages that are logged."
    )

    def where(self) -> scheduler_client.Location:
        """Return where the scheduler is."""
        kubeconfig = Path(self.kubeconfig) if self.kubeconfig else None
        if "://" not in self.scheduler:
            return scheduler_client.Location(kubeconfig, service=self.scheduler)
        return scheduler_client.Location(
            kubeconfig, server=self.scheduler, ca=Path(self.scheduler_ca) if self.scheduler_ca else None
        )

    @pydantic.model_validator(mode="after")
    def _pairs(self) -> ScalerSettings:
        if bool(self.tls_certificate) != bool(self.tls_key):
            raise ValueError("tls_certificate and tls_key must be set together")
        if self.client_ca and not self.tls_certificate:
            raise ValueError("client_ca needs tls_certificate")
        if self.protect and self.tls_certificate and not self.client_ca:
            raise ValueError("--tls-certificate needs --client-ca to recognise KEDA; with --no-protect, anyone may ask")
        return self
