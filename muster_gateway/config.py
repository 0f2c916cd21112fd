"""Settings of ``muster-gateway run``; each is an option, a variable ``MUSTER_<NAME>``, and a key of the settings file."""

from __future__ import annotations

from typing import Annotated, Literal

import pydantic

Port = Annotated[int, pydantic.Field(ge=0, le=65535)]


class Config(pydantic.BaseModel):
    """How the gateway's side of Muster runs."""

    model_config = pydantic.ConfigDict(extra="forbid", frozen=True)

    policy: str = pydantic.Field(description="GatewayPolicy file; read again when it changes.")
    kubeconfig: str = pydantic.Field("", description="Kubeconfig file; the pod's service account where empty.")
    cluster_file: str = pydantic.Field(
        "", description="YAML file of pools, pods, claims and ResourceSlices instead of an API server, for trials."
    )
    namespace: str = pydantic.Field("muster-system", description="Where approvals are kept, and Muster itself.")
    host: str = pydantic.Field("0.0.0.0", description="Address of all servers.")
    port: Port = pydantic.Field(9450, description="Port for Envoy (gRPC); every worker answers there.")
    worker_ports: Annotated[str, pydantic.Field(pattern=r"^[0-9]{1,5}(,[0-9]{1,5})*$")] = pydantic.Field(
        "9460",
        description="Ports that each worker has for itself, so that Envoy can share out its checks: the first of a row, or "
        "each of them, joined by commas.",
    )
    http_port: Port = pydantic.Field(9451, description="Port for HTTP: authorisation, AuthZEN, the webhook for pods.")
    operations_port: Port = pydantic.Field(9452, description="Port for probes and metrics.")
    workers: Annotated[int, pydantic.Field(ge=1, le=64)] = pydantic.Field(2, description="Processes that answer.")
    replicas: Annotated[int, pydantic.Field(ge=1, le=1000)] = pydantic.Field(
        1, description="Replicas of this program; rates of requests are shared out among them."
    )
    accounts_delay_s: Annotated[float, pydantic.Field(ge=15, le=600)] = pydantic.Field(
        60.0,
        description="GPU time is charged this long after it has passed. The gateway has to report each request within it, "
        "also one that still runs.",
    )
    tls_certificate: str = pydantic.Field("", description="PEM file; without it all ports but the probes' are plain.")
    tls_key: str = pydantic.Field("", description="PEM file of the key.")
    tls_secret: str = pydantic.Field(
        "",
        description="Secret in which Muster keeps certificates that it makes and renews itself, instead of files.",
    )
    ca_config_map: str = pydantic.Field(
        "",
        description="ConfigMap into which Muster copies the ca.crt beside its certificate, for gateways to verify it.",
    )
    service: str = pydantic.Field("muster-gateway", description="With --tls-secret, name of the Service.")
    client_ca: str = pydantic.Field("", description="PEM file; gateways have to show a certificate signed by it.")
    audit: str = pydantic.Field("/var/lib/muster-gateway/audit", description="Folder of the audit log.")
    audit_store: str = pydantic.Field(
        "", description="Where the log is copied to: s3://BUCKET/PREFIX. The copy can be under an object lock."
    )
    audit_key: str = pydantic.Field("", description="PEM file of the Ed25519 key that signs the log; made if missing.")
    audit_flush: bool = pydantic.Field(
        True,
        description="Answer only once the record is on the disk, so that a power cut loses none. Without it, the end of a "
        "process loses none, and a power cut the last second.",
    )
    audit_mib: Annotated[int, pydantic.Field(ge=0)] = pydantic.Field(
        0, description="Of entries that --audit-store has, only so many MiB stay here; 0 keeps all."
    )
    run_folder: str = pydantic.Field("/run/muster-gateway", description="Folder that keeper and workers share.")
    otlp_endpoint: str = pydantic.Field(
        "",
        description="URL of an OTLP/HTTP collector for traces; the OTEL_ variables hold too, none where both are empty.",
    )
    log_level: Literal["debug", "info", "warning", "error"] = pydantic.Field("info", description="Least level logged.")

    def own_port(self, number: int) -> int:
        """Return the port that a worker has for itself."""
        ports = [int(port) for port in self.worker_ports.split(",")]
        return ports[number] if len(ports) > 1 else ports[0] + number

    @pydantic.model_validator(mode="after")
    def _has_ports(self) -> Config:
        if "," in self.worker_ports and self.worker_ports.count(",") + 1 != self.workers:
            raise ValueError(f"--worker-ports names other than {self.workers} ports, one for each worker")
        if self.cluster_file and self.kubeconfig:
            raise ValueError("--cluster-file stands for an API server: give it or --kubeconfig, not both")
        return self
