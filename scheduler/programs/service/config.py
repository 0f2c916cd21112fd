"""Settings of ``muster-scheduler``; each is an option, a variable ``MUSTER_<NAME>``, and a key of the settings file."""

from typing import Annotated, Literal

import pydantic

from scheduler.common import lazy_imports
from scheduler.core.model import default_settings, health_signals, plugin_resources, time_limits

with lazy_imports.deferred():
    from scheduler.core.gang import queue_config

Port = Annotated[int, pydantic.Field(ge=0, le=65535)]


def _duration(value: object) -> str:
    time_limits.parse_duration_s(str(value))
    return str(value)


def _signals(rows: str) -> str:
    health_signals.build_signal_action_table(rows)
    return rows


Duration = Annotated[str, pydantic.BeforeValidator(_duration)]

EvictionMode = Literal["never", "offer", "execute"]
"""Whether preemption or defragmentation is disabled, only suggested in Events, or carried out."""

PATIENCE_S = 3600.0
"""The default starvation deadline in seconds, used if `patience_s` is unset and the queue mode is not `quick`."""


class Config(pydantic.BaseModel):
    """How the scheduler runs."""

    model_config = pydantic.ConfigDict(extra="forbid", frozen=True)

    kubeconfig: str = pydantic.Field(
        "", description="Path to the kubeconfig file. If empty, the pod's service account is used."
    )
    namespace: str = pydantic.Field("muster-system", description="Namespace in which Muster runs and keeps its Lease.")
    identity: str = pydantic.Field(
        "", description="Name of this replica in leader election. If empty, the hostname is used."
    )
    lease: str = pydantic.Field("muster-scheduler", description="Name of the Lease that is used for leader election.")
    leader_elect: bool = pydantic.Field(
        True, description="Use leader election, so that only one replica schedules and writes."
    )
    host: str = pydantic.Field(
        "0.0.0.0", description="IP address on which the extender, the webhook and the metrics are served."
    )
    port: Port = pydantic.Field(
        9443, description="Port of the extender. Without TLS, it also serves the webhook, the probes and the metrics."
    )
    webhook_port: Port = pydantic.Field(
        9444,
        description="With TLS, the port of the webhook, the probes and the metrics. It requires no client certificate.",
    )
    tls_certificate: str = pydantic.Field(
        "",
        description=(
            "PEM file with the serving certificate. Without it or --tls-secret, --port serves everything over plain "
            "HTTP."
        ),
    )
    tls_key: str = pydantic.Field("", description="PEM file with the private key of --tls-certificate.")
    tls_secret: str = pydantic.Field(
        "",
        description=(
            "Secret in which Muster stores certificates that it generates and renews. Use it instead of "
            "--tls-certificate."
        ),
    )
    service: str = pydantic.Field(
        "muster-scheduler",
        description="The name of Muster's webhook configuration and, with --tls-secret, of its Service.",
    )
    client_ca: str = pydantic.Field(
        "", description="PEM file with a CA. Clients of the extender must present a certificate that it signed."
    )
    protect: Literal["nothing", "explain", "all"] = pydantic.Field(
        "explain",
        description=(
            "What requires a Kubernetes bearer token on ports without client certificates: the API about gangs and "
            "nodes, and the metrics that name tenants or workloads (explain); also all other metrics (all); or nothing."
        ),
    )
    extender_weight: Annotated[int, pydantic.Field(ge=1, le=1_000_000)] = pydantic.Field(
        13, description="Weight of the extender. It must match the weight in kube-scheduler's configuration."
    )
    policy: str = pydantic.Field(
        "muster",
        description="Default scoring policy: a built-in name or a ScoringPolicy file. The file is reloaded when it changes.",
    )
    queue: Literal["fifo", "skip", "easy", "quick"] = pydantic.Field(
        "quick",
        description=(
            "Which gangs may start before the first gang in the queue: none (fifo), all that fit (skip), those that "
            "do not delay the first gang (easy), or all that fit, shortest expected run time first (quick)."
        ),
    )
    quotas: str = pydantic.Field(
        "",
        description=(
            "Quotas file with the GPU quota of each tenant, reloaded when it changes. If empty, only Tenant objects "
            "set quotas."
        ),
    )
    preempt: EvictionMode = pydantic.Field(
        default_settings.PREEMPT,
        description=(
            "Preemption of lower-priority gangs and of gangs that borrow quota: disabled (never), only reported in "
            "Events (offer), or carried out (execute). Unless this is never, gangs that can resume from a checkpoint "
            "may be moved, and may run on reserved nodes until those are needed. With execute, they are also "
            "preempted for much shorter jobs, and every job that can restart may run on reserved nodes."
        ),
    )
    defragment: EvictionMode = pydantic.Field(
        "never",
        description=(
            "Moving running gangs so that a pending gang fits: disabled (never), only reported in Events (offer), or "
            "carried out (execute)."
        ),
    )
    move_after_s: Annotated[float, pydantic.Field(ge=0, le=86_400)] = pydantic.Field(
        300.0, description="Minimum time in seconds that a gang runs before it can be moved."
    )
    min_runtime: Duration = pydantic.Field(
        "0",
        description="Minimum run time before a gang can be preempted or moved, such as 10m. A Tenant can override it.",
    )
    soft_time_limit: Duration = pydantic.Field(
        "0",
        description=(
            "Run time after which a gang is preempted if another gang is waiting, such as 12h. 0 disables it. A "
            "Tenant can override it."
        ),
    )
    time_limit: Duration = pydantic.Field(
        "0", description="Run time after which a gang is evicted, such as 7d. 0 disables it. A Tenant can override it."
    )
    idle_time_limit: Duration = pydantic.Field(
        "0",
        description=(
            "How long after the warning that a gang is idle it can be preempted for a waiting gang, such as 30m. 0 "
            "disables the limit. It requires --prometheus. A Tenant can override it."
        ),
    )
    idle_after: Duration = pydantic.Field(
        "10m", description="How long a gang's GPUs must appear idle or hung before Muster reports the gang."
    )
    idle_startup: Duration = pydantic.Field(
        "1h",
        description=(
            "How long after a pod starts its unused GPUs do not count as idle. This gives the pod time to download a "
            "model."
        ),
    )
    dead_node_after: Duration = pydantic.Field(
        default_settings.DEAD_NODE_AFTER,
        description=(
            "How long Muster waits before it replaces the pods of gangs on a node that Kubernetes has tainted as "
            "unreachable. --force-delete determines which pods. 0 turns recovery from dead nodes off."
        ),
    )
    force_delete: Literal["safe", "all"] = pydantic.Field(
        default_settings.FORCE_DELETE,
        description=(
            "Which pods Muster may force-delete from an unreachable node, where they may still be running. safe means "
            "the pods of which Kubernetes would also start a second copy, and those with the annotation "
            "muster.dev/safe-to-force-delete. all adds every other pod of a gang, except those of StatefulSets."
        ),
    )
    service_placement: Literal["spread", "pack"] = pydantic.Field(
        "spread",
        description=(
            "How the replicas of a service, such as a Deployment, are placed. spread distributes the replicas so "
            "that the service survives the loss of a node or zone. pack places the replicas like the pods of jobs, "
            "unless they are in an inference pool."
        ),
    )
    max_grace_s: Annotated[int, pydantic.Field(ge=0, le=31_536_000)] = pydantic.Field(
        600,
        description=(
            "Longest termination grace period, in seconds, of pods that are evicted for another tenant, a time limit "
            "or a reservation. With 0, every pod keeps its own grace period."
        ),
    )
    max_notice_s: Annotated[float, pydantic.Field(ge=0, le=86_400)] = pydantic.Field(
        time_limits.MAX_NOTICE_S,
        description=(
            "Longest notice, in seconds, that a gang can request before a planned eviction. It counts towards "
            "--max-grace-s, and cannot exceed it. 0 turns notices off."
        ),
    )
    patience_s: Annotated[float, pydantic.Field(ge=0, le=31_536_000)] | None = pydantic.Field(
        None,
        description=(
            "Maximum wait in seconds before nodes are reserved for a gang (its starvation deadline). In the default "
            "queue, quick, each gang's deadline depends on its expected run time, and this option is the upper "
            "limit: two weeks if unset or 0. In the other queues, this option is the deadline itself: one hour if "
            "unset, and none if 0."
        ),
    )
    reservation_idle_percent: Annotated[float, pydantic.Field(ge=0.1, le=100)] = pydantic.Field(
        time_limits.IDLE_PERCENT,
        description=(
            "Percentage of GPU time that may stay idle, on average, because nodes are reserved for gangs that have "
            "waited for a long time. It applies to the queue mode quick. With a higher value, large gangs start "
            "sooner and the others later. 100 removes the limit."
        ),
    )
    fair_share_after_s: Annotated[float, pydantic.Field(ge=0, le=31_536_000)] = pydantic.Field(
        time_limits.FAIR_SHARE_AFTER_S,
        description=(
            "Time in seconds for which a large imbalance between Tenants must last before Muster preempts gangs to "
            "restore fair shares. With 0, any imbalance causes preemption immediately. This delay does not apply to "
            "preemption for a higher priority or for a nominal quota."
        ),
    )
    charge: Literal["requested", "blocked"] = pydantic.Field(
        default_settings.CHARGE,
        description=(
            "Which GPUs of a pod count against its tenant's quota: those that it has requested, or also those that it "
            "has blocked with its CPU and memory requests. With blocked, a pod that requests one GPU and a quarter of "
            "the memory of a node with eight GPUs counts as two."
        ),
    )
    least_bandwidth: Annotated[int, pydantic.Field(ge=0, le=100)] = pydantic.Field(
        60,
        description=(
            "Minimum predicted bandwidth, as a percentage of the best that a gang could get. If the available "
            "placement is slower than this, the gang waits, provided that a better placement is expected soon. 0 "
            "disables this wait, and also the waits for a compact placement or a single GPU model. Gangs wait for "
            "these reasons only in the queue modes quick and skip."
        ),
    )
    reservation_s: Annotated[float, pydantic.Field(gt=0, le=86_400)] = pydantic.Field(
        120.0, description="Time in seconds for which devices stay reserved for pods that do not exist yet."
    )
    bind_s: Annotated[float, pydantic.Field(gt=0, le=86_400)] = pydantic.Field(
        300.0,
        description=(
            "Time in seconds that ungated pods may wait to be bound, or for a missing driver, before Muster deletes "
            "them so that their controller recreates them."
        ),
    )
    node_autoscaler: Literal["auto", "karpenter", "cluster-autoscaler", "none"] = pydantic.Field(
        "auto",
        description=(
            "The cluster's node autoscaler. If there is an autoscaler, a gang that is too large for the current "
            "nodes is shown as waiting, not as rejected, and gangs request nodes before they reclaim quota. auto "
            "detects the autoscaler."
        ),
    )
    scale_up_s: Annotated[float, pydantic.Field(gt=0, le=86_400)] = pydantic.Field(
        600.0,
        description=(
            "Time in seconds that a gang waits for its next node. After this time, if the gang is preventing the "
            "removal of empty nodes, Muster pauses its request for nodes. The first pause lasts twice this time. If "
            "no node registers within half this time, Muster considers the node pool full, and tenants reclaim the "
            "quota that they have lent."
        ),
    )
    extended_resources: Annotated[
        str,
        pydantic.Field(pattern=r"^(\s*[^=,\s]+/[^=,\s]+=[a-z0-9][a-z0-9.-]*(:[1-9][0-9]{0,2}|:per-gpu)?\s*(,|$))*$"),
    ] = pydantic.Field(
        "",
        description=(
            "Comma-separated RESOURCE=DEVICECLASS pairs, such as nvidia.com/gpu=gpu.muster.dev. In managed "
            "namespaces, requests for these extended resources are converted to claims. With DEVICECLASS:MILLI, such "
            "as shared.muster.dev:250, each unit becomes a share of 1 to 999 thousandths of a GPU. With "
            "DEVICECLASS:per-gpu, such as rdma/ib=nic.muster.dev:per-gpu, any amount becomes the NICs of the pod's GPUs."
        ),
    )
    extra_accelerators: Annotated[str, pydantic.Field(pattern=plugin_resources.RESOURCE_LIST_PATTERN)] = pydantic.Field(
        "",
        description=(
            "Comma-separated resources of device plugins that count as whole GPUs, in addition to the well-known ones, "
            "such as huawei.com/Ascend910."
        ),
    )
    extra_drivers: Annotated[str, pydantic.Field(pattern=r"^(\s*[a-z0-9][a-z0-9.-]*\s*(,|$))*$")] = pydantic.Field(
        "",
        description=(
            "Comma-separated DRA drivers whose whole devices are scheduled as GPUs, in addition to those of NVIDIA, "
            "AMD, Intel and Google."
        ),
    )
    health_signals: Annotated[str, pydantic.AfterValidator(_signals)] = pydantic.Field(
        "",
        description=(
            "Comma-separated SIGNAL:ACTION rows that extend or override the table of node health signals, such as "
            "condition:FanFailed=True:exclude. The actions are exclude, avoid, notice, maintenance and ignore. The "
            "row strict also excludes nodes on advisory conditions, and reserves nodes for announced maintenance."
        ),
    )
    level_labels: str = pydantic.Field(
        "",
        description=(
            "Comma-separated node labels that define the topology levels, from largest to smallest. They replace "
            "the defaults, which are well-known labels and the levels of Kueue Topology objects."
        ),
    )
    fabric: str = pydantic.Field(
        "", description="File that lists the topology domains of each node, reloaded when it changes."
    )
    bind_pods: bool = pydantic.Field(
        False,
        description="Bind the pods that have `schedulerName: muster`. The chart value `bindPods` sets this, and grants "
        "the RBAC permissions for it.",
    )
    owned: bool = pydantic.Field(
        True, description="Expect the ownership taint on all of Muster's devices, and warn about devices without it."
    )
    audit_folder: str = pydantic.Field(
        "", description="Directory for the decision log. If empty, no decision log is written."
    )
    audit_mib: Annotated[int, pydantic.Field(ge=16, le=1 << 30)] = pydantic.Field(
        4096, description="Maximum total size of the decision logs in MiB. The oldest logs are deleted first."
    )
    audit_to_observer: bool = pydantic.Field(
        False,
        description=(
            "Also send the decision log to the observer in --namespace, which keeps it on its volume. This needs the "
            "RBAC permissions get and create on pods/portforward there."
        ),
    )
    otlp_endpoint: str = pydantic.Field(
        "",
        description=(
            "URL of an OTLP/HTTP collector for traces. The OTEL_* environment variables also apply. If neither is "
            "set, tracing is off."
        ),
    )
    prometheus: Annotated[str, pydantic.Field(pattern=r"^(https?://\S+)?$")] = pydantic.Field(
        "",
        description=(
            "URL of the Prometheus server that has the GPU metrics. If empty, idle and hung gangs are not detected, "
            "and the console shows no GPU memory usage."
        ),
    )
    prometheus_secret_folder: str = pydantic.Field(
        "",
        description=(
            "Folder of a mounted Secret for --prometheus, with any of the files token, username, password, headers "
            "and ca.crt. It is read for each query."
        ),
    )
    sync_s: Annotated[float, pydantic.Field(gt=0, le=3600)] = pydantic.Field(
        120.0, description="Startup timeout in seconds for a list request that is refused or makes no progress."
    )
    log_level: Literal["debug", "info", "warning", "error"] = pydantic.Field(
        "info", description="Minimum severity of the messages that are logged."
    )

    @property
    def claimed_resources(self) -> dict[str, str]:
        """Return the device class of each extended resource that becomes a claim, with its suffix if it has one."""
        pairs = (pair.partition("=") for pair in self.extended_resources.split(",") if pair.strip())
        return {resource.strip(): device_class.strip() for resource, _, device_class in pairs}

    @property
    def further_drivers(self) -> tuple[str, ...]:
        """Return the names of the additional DRA drivers that the setting `extra_drivers` lists."""
        return tuple(name.strip() for name in self.extra_drivers.split(",") if name.strip())

    @property
    def patience(self) -> float:
        """Return how many seconds a gang may wait before nodes are reserved for it, with the queue mode's default applied."""
        if self.patience_s is None:
            return 0.0 if queue_config.MODES[self.queue].by_deadline else PATIENCE_S
        return self.patience_s

    @property
    def limits(self) -> time_limits.TimeLimits:
        """Return the cluster's default minimum run time and time limits for `QueueConfig.limits`."""
        given = (self.min_runtime, self.soft_time_limit, self.time_limit, self.idle_time_limit)
        return time_limits.TimeLimits(*(time_limits.parse_duration_s(each) or None for each in given))

    @property
    def offers(self) -> tuple[Literal["preempt", "defragment"], ...]:
        """Return which of preemption and defragmentation are only suggested, and not carried out."""
        strategies: tuple[Literal["preempt", "defragment"], ...] = ("preempt", "defragment")
        return tuple(strategy for strategy in strategies if getattr(self, strategy) == "offer")

    @pydantic.model_validator(mode="after")
    def _pairs(self) -> Config:
        if bool(self.tls_certificate) != bool(self.tls_key):
            raise ValueError("tls_certificate and tls_key must be set together")
        if self.tls_secret and self.tls_certificate:
            raise ValueError(
                "tls_secret and tls_certificate both provide the serving certificate; set only one of them"
            )
        if self.limits.idle_limit_s and not self.prometheus:
            raise ValueError("idle_time_limit needs prometheus")
        if self.prometheus_secret_folder and not self.prometheus:
            raise ValueError("prometheus_secret_folder needs prometheus")
        if self.client_ca and not self.tls_certificate:
            raise ValueError("client_ca needs tls_certificate")
        if (self.tls_certificate or self.tls_secret) and self.port and self.port == self.webhook_port:
            raise ValueError(f"port and webhook_port are both {self.port}; they must differ")
        return self
