"""Settings of ``muster-scheduler``; each is an option, a variable ``MUSTER_<NAME>``, and a key of the settings file."""

from typing import Annotated, Literal

import pydantic

from scheduler.model import time_limits

Port = Annotated[int, pydantic.Field(ge=0, le=65535)]


def _duration(value: object) -> str:
    time_limits.duration_s(str(value))
    return str(value)


Duration = Annotated[str, pydantic.BeforeValidator(_duration)]

Way = Literal["never", "offer", "execute"]
"""How far Muster goes to make room for a gang."""

PATIENCE_S = 3600.0
"""For how long a gang is overtaken that waits for room, where neither `patience_s` nor the queue says it."""


class Config(pydantic.BaseModel):
    """How the scheduler runs."""

    model_config = pydantic.ConfigDict(extra="forbid", frozen=True)

    kubeconfig: str = pydantic.Field("", description="Kubeconfig file; the pod's service account where empty.")
    namespace: str = pydantic.Field("muster-system", description="Where the Lease is, and Muster itself.")
    identity: str = pydantic.Field("", description="Name of this replica; the host's name where empty.")
    lease: str = pydantic.Field("muster-scheduler", description="Name of the Lease that the leader holds.")
    leader_elect: bool = pydantic.Field(True, description="Only the holder of the Lease plans and writes.")
    host: str = pydantic.Field("0.0.0.0", description="Address of the server for extender, webhook and metrics.")
    port: Port = pydantic.Field(9443, description="Its port.")
    webhook_port: Port = pydantic.Field(
        9444,
        description="With a certificate, the port of webhook, probes and metrics, where no client certificate is asked.",
    )
    tls_certificate: str = pydantic.Field("", description="PEM file; without it one port serves all in plain HTTP.")
    tls_key: str = pydantic.Field("", description="PEM file of the key.")
    tls_secret: str = pydantic.Field(
        "",
        description="Secret in which Muster keeps certificates that it makes and renews itself, instead of files.",
    )
    service: str = pydantic.Field(
        "muster-scheduler", description="With --tls-secret, name of the Service and of the webhook configuration."
    )
    client_ca: str = pydantic.Field(
        "", description="PEM file; who asks the extender has to show a certificate signed by it."
    )
    protect: Literal["nothing", "explain", "all"] = pydantic.Field(
        "nothing",
        description="What only readers get whose token the API server accepts for it, where no client certificate is asked: "
        "the answers about gangs and nodes (explain), or metrics too (all).",
    )
    extender_weight: Annotated[int, pydantic.Field(ge=1, le=1_000_000)] = pydantic.Field(
        13, description="Weight of the extender in kube-scheduler's configuration."
    )
    policy: str = pydantic.Field(
        "muster", description="Built-in scoring policy, or a ScoringPolicy file, which is read again when it changes."
    )
    queue: Literal["fifo", "skip", "easy", "quick"] = pydantic.Field(
        "quick", description="Who may overtake in the queue."
    )
    quotas: str = pydantic.Field(
        "", description="Quotas file: the GPUs of each tenant; read again when it changes. No limits where empty."
    )
    preempt: Way = pydantic.Field(
        "offer", description="Whether gangs of higher priority evict others, or get offers of which they could evict."
    )
    defragment: Way = pydantic.Field(
        "never", description="Whether gangs that run move so that another fits, or an offer names which could move."
    )
    move_after_s: Annotated[float, pydantic.Field(ge=0, le=86_400)] = pydantic.Field(
        300.0, description="Seconds that a gang runs at least before it is moved."
    )
    min_runtime: Duration = pydantic.Field(
        "0",
        description="A gang that has run for less, such as 10m, is not preempted or moved. A Tenant may have its own.",
    )
    soft_time_limit: Duration = pydantic.Field(
        "0",
        description="A gang that has run for longer is preempted when another waits; 0 for never. A Tenant may have its own.",
    )
    time_limit: Duration = pydantic.Field(
        "0", description="A gang that has run so long, such as 7d, is evicted; 0 for never. A Tenant may have its own."
    )
    patience_s: Annotated[float, pydantic.Field(ge=0, le=31_536_000)] | None = pydantic.Field(
        None,
        description="Seconds after which a gang that waits for room is overtaken no more: nodes are kept for it. 0 for "
        "never; an hour without this option. With --queue quick the expected run time decides, up to this limit or a week.",
    )
    least_bandwidth: Annotated[int, pydantic.Field(ge=0, le=100)] = pydantic.Field(
        60,
        description="Percent of its best bandwidth below which a gang waits for a place that should get free soon; 0 for never.",
    )
    reservation_s: Annotated[float, pydantic.Field(gt=0, le=86_400)] = pydantic.Field(
        120.0, description="Seconds that devices are kept for pods that do not exist yet."
    )
    bind_s: Annotated[float, pydantic.Field(gt=0, le=86_400)] = pydantic.Field(
        300.0,
        description="Seconds that released pods wait to be bound, or for a driver that has gone; then they are made anew.",
    )
    extended_resources: Annotated[
        str, pydantic.Field(pattern=r"^(\s*[^=,\s]+/[^=,\s]+=[a-z0-9][a-z0-9.-]*\s*(,|$))*$")
    ] = pydantic.Field(
        "",
        description="Extended resources that become claims in managed namespaces, with their device classes, joined by "
        "commas: nvidia.com/gpu=gpu.muster.dev.",
    )
    extra_drivers: Annotated[str, pydantic.Field(pattern=r"^(\s*[a-z0-9][a-z0-9.-]*\s*(,|$))*$")] = pydantic.Field(
        "",
        description="DRA drivers whose whole devices are planned as GPUs, beside those of NVIDIA, AMD, Intel and Google; "
        "joined by commas.",
    )
    level_labels: str = pydantic.Field(
        "", description="Node labels of the topology, coarsest first, joined by commas; empty finds the usual ones."
    )
    fabric: str = pydantic.Field(
        "", description="File that says in which domains each node is; read again when it changes."
    )
    owned: bool = pydantic.Field(
        True, description="All devices of ours carry the ownership taint; a warning names those without it."
    )
    audit_folder: str = pydantic.Field("", description="Folder of the decision log; no log where empty.")
    audit_mib: Annotated[int, pydantic.Field(ge=16, le=1 << 30)] = pydantic.Field(
        4096, description="MiB that all decision logs take together; the oldest go."
    )
    otlp_endpoint: str = pydantic.Field(
        "",
        description="URL of an OTLP/HTTP collector for traces; the OTEL_ variables hold too, none where both are empty.",
    )
    prometheus: Annotated[str, pydantic.Field(pattern=r"^(https?://\S+)?$")] = pydantic.Field(
        "", description="URL of Prometheus, from which the console has the memory use of GPUs; not shown where empty."
    )
    sync_s: Annotated[float, pydantic.Field(gt=0, le=3600)] = pydantic.Field(
        120.0, description="Seconds after which the start fails if a list is refused or does not advance."
    )
    log_level: Literal["debug", "info", "warning", "error"] = pydantic.Field("info", description="Least level logged.")

    @property
    def claimed_resources(self) -> dict[str, str]:
        """Return the device class of each extended resource that becomes a claim."""
        pairs = (pair.partition("=") for pair in self.extended_resources.split(",") if pair.strip())
        return {resource.strip(): device_class.strip() for resource, _, device_class in pairs}

    @property
    def further_drivers(self) -> tuple[str, ...]:
        """Return the names in `extra_drivers`."""
        return tuple(name.strip() for name in self.extra_drivers.split(",") if name.strip())

    @property
    def patience(self) -> float:
        """Return `QueueConfig.patience_s`."""
        if self.patience_s is None:
            return 0.0 if self.queue == "quick" else PATIENCE_S
        return self.patience_s

    @property
    def limits(self) -> time_limits.TimeLimits:
        """Return `QueueConfig.limits`."""
        given = (self.min_runtime, self.soft_time_limit, self.time_limit)
        return time_limits.TimeLimits(*(time_limits.duration_s(each) or None for each in given))

    @property
    def offers(self) -> tuple[Literal["preempt", "defragment"], ...]:
        """Return the ways of making room that are offered and not carried out."""
        ways: tuple[Literal["preempt", "defragment"], ...] = ("preempt", "defragment")
        return tuple(way for way in ways if getattr(self, way) == "offer")

    @pydantic.model_validator(mode="after")
    def _pairs(self) -> "Config":
        if bool(self.tls_certificate) != bool(self.tls_key):
            raise ValueError("tls_certificate and tls_key are given together or not at all")
        if self.tls_secret and self.tls_certificate:
            raise ValueError("tls_secret and tls_certificate are two sources of the same certificate; give one")
        if self.client_ca and not self.tls_certificate:
            raise ValueError("client_ca needs tls_certificate")
        if (self.tls_certificate or self.tls_secret) and self.port and self.port == self.webhook_port:
            raise ValueError(f"port and webhook_port are both {self.port}; they ask clients for different things")
        return self
