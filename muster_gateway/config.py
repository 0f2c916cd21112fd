"""Settings of ``muster-gateway run``; each is an option, a variable ``MUSTER_<NAME>``, and a key of the settings file."""

from typing import Annotated, Literal

import pydantic

Port = Annotated[int, pydantic.Field(ge=0, le=65535)]


class Config(pydantic.BaseModel):
    """The settings of ``muster-gateway run``."""

    model_config = pydantic.ConfigDict(extra="forbid", frozen=True)

    policy: str = pydantic.Field(description="GatewayPolicy file. It is reloaded when it changes.")
    kubeconfig: str = pydantic.Field(
        "", description="Path to the kubeconfig file. If empty, the pod's service account is used."
    )
    cluster_file: str = pydantic.Field(
        "",
        description="For trials: a YAML file of pools, pods, claims and ResourceSlices to use instead of an API server.",
    )
    namespace: str = pydantic.Field("muster-system", description="Namespace in which Muster runs and stores approvals.")
    host: str = pydantic.Field("0.0.0.0", description="IP address on which all ports listen.")
    port: Port = pydantic.Field(9450, description="gRPC port for Envoy, shared by all workers.")
    worker_ports: Annotated[str, pydantic.Field(pattern=r"^[0-9]{1,5}(,[0-9]{1,5})*$")] = pydantic.Field(
        "9460",
        description=(
            "Dedicated gRPC port of each worker, so that Envoy can balance its requests: the first of consecutive "
            "ports, or a comma-separated list."
        ),
    )
    http_port: Port = pydantic.Field(9451, description="HTTP port for authorisation, AuthZEN and the pod webhook.")
    operations_port: Port = pydantic.Field(9452, description="Port for probes and metrics.")
    metrics_tls_port: Port = pydantic.Field(
        0,
        description="A second port that serves the metrics over TLS, for scrapers that send a token. 0 means none.",
    )
    protect_metrics: bool = pydantic.Field(
        True,
        description=(
            "Serve the metrics that name tenants, pools or rules only to scrapers that send a token. With "
            "--cluster-file, no token can be checked."
        ),
    )
    workers: Annotated[int, pydantic.Field(ge=1, le=64)] = pydantic.Field(2, description="Number of worker processes.")
    replicas: Annotated[int, pydantic.Field(ge=1, le=1000)] = pydantic.Field(
        1, description="Number of gateway replicas. Request rate limits are divided among them."
    )
    accounts_delay_s: Annotated[float, pydantic.Field(ge=15, le=600)] = pydantic.Field(
        60.0,
        description=(
            "Delay in seconds before GPU time is charged. The gateway must report each request within this time, "
            "including requests that are still running."
        ),
    )
    tls_certificate: str = pydantic.Field(
        "",
        description="PEM file with the serving certificate. Without it or --tls-secret, the ports are served without TLS.",
    )
    tls_key: str = pydantic.Field("", description="PEM file with the private key of --tls-certificate.")
    tls_secret: str = pydantic.Field(
        "",
        description=(
            "Secret in which Muster stores certificates that it generates and renews. Use it instead of "
            "--tls-certificate."
        ),
    )
    ca_config_map: str = pydantic.Field(
        "",
        description="ConfigMap to which Muster copies its ca.crt, so that gateways can verify its certificate.",
    )
    service: str = pydantic.Field("muster-gateway", description="With --tls-secret, the name of the gateway's Service.")
    client_ca: str = pydantic.Field(
        "",
        description=(
            "PEM file with a CA. Gateways must present a client certificate that it signed, and then need no API key. "
            "Use a CA that signs no certificates for other workloads."
        ),
    )
    audit: str = pydantic.Field("/var/lib/muster-gateway/audit", description="Directory for the audit log.")
    audit_store: str = pydantic.Field(
        "",
        description="Location to which the audit log is copied, as s3://BUCKET/PREFIX. The bucket may use an object lock.",
    )
    audit_key: str = pydantic.Field(
        "",
        description=(
            "PEM file with the Ed25519 key that signs the audit log. It is generated if it does not exist. By default, "
            "Muster generates a key and stores it in --keys-secret or --keys-folder."
        ),
    )
    keys_secret: str = pydantic.Field(
        "",
        description=(
            "Secret in which Muster stores its private keys for the audit log and for reports of usage. Without it, "
            "several replicas in a cluster share the key for reports in the Secret `SERVICE-keys`."
        ),
    )
    keys_folder: str = pydantic.Field(
        "",
        description="Without --keys-secret, a persistent directory for the private keys. The default is --audit plus `.keys`.",
    )
    audit_flush: bool = pydantic.Field(
        True,
        description=(
            "Flush each audit record to disk before answering. If disabled, a power cut can lose the last second of "
            "records, but a process crash loses none."
        ),
    )
    audit_mib: Annotated[int, pydantic.Field(ge=0)] = pydantic.Field(
        0,
        description="Maximum local size in MiB of audit entries that are already in --audit-store. 0 keeps all entries.",
    )
    audit_retention_days: Annotated[int, pydantic.Field(ge=0, le=36_500)] = pydantic.Field(
        0,
        description=(
            "Delete audit entries from the local disk after this many days, but not before they are in --audit-store, "
            "if that is set. 0 keeps all entries."
        ),
    )
    run_folder: str = pydantic.Field(
        "/run/muster-gateway", description="Directory for runtime state that the main process shares with its workers."
    )
    otlp_endpoint: str = pydantic.Field(
        "",
        description=(
            "URL of an OTLP/HTTP collector for traces. The OTEL_* environment variables also apply. If neither is "
            "set, tracing is off."
        ),
    )
    log_level: Literal["debug", "info", "warning", "error"] = pydantic.Field(
        "info", description="Minimum severity of the messages that are logged."
    )

    def own_port(self, number: int) -> int:
        """Return the port that a worker has for itself."""
        ports = [int(port) for port in self.worker_ports.split(",")]
        return ports[number] if len(ports) > 1 else ports[0] + number

    @pydantic.model_validator(mode="after")
    def _has_ports(self) -> Config:
        if "," in self.worker_ports and self.worker_ports.count(",") + 1 != self.workers:
            raise ValueError(f"--worker-ports must list {self.workers} ports, one for each worker")
        if self.metrics_tls_port and not (self.tls_certificate or self.tls_secret):
            raise ValueError("--metrics-tls-port needs --tls-certificate or --tls-secret")
        if self.cluster_file and self.kubeconfig:
            raise ValueError("--cluster-file stands for an API server: give it or --kubeconfig, not both")
        return self
