"""Request and response types of the kube-scheduler extender API v1, with only the Pod fields that Muster reads.

The Go structs have no tags, so their keys are capitalised; the objects inside them keep the usual Kubernetes spelling.
Go sends `null` for every empty list and map.
"""

from typing import Annotated, Any

import msgspec

MAX_BYTES = 16 * 1024 * 1024
"""Largest request body. A preemption request with 5,000 nodes and their whole victims stays below it."""

type NodeName = Annotated[str, msgspec.Meta(min_length=1, max_length=253)]
"""A node name, validated during decoding against the maximum length of a DNS subdomain."""


class BadRequest(ValueError):
    """A request that was refused; the message names the field and the remedy."""


CRITICAL = 2_000_000_000
"""The priority of `system-cluster-critical`. User-defined classes go up to half of it."""


class Owner(msgspec.Struct, rename="camel", gc=False):
    """An owner reference."""

    kind: str = ""
    api_version: str = ""
    name: str = ""
    uid: str = ""
    controller: bool | None = None


class Metadata(msgspec.Struct, rename="camel", gc=False):
    """A pod's identity, owner references, labels and annotations."""

    name: str = ""
    namespace: str = ""
    uid: str = ""
    owner_references: tuple[Owner, ...] | None = None
    labels: dict[str, str] | None = None
    annotations: dict[str, str] | None = None


class Resources(msgspec.Struct):
    """A container's resource limits and requests, as unparsed quantities."""

    limits: dict[str, str | int] | None = None
    requests: dict[str, str | int] | None = None


class Container(msgspec.Struct, rename="camel"):
    """A container's resources and restart policy. Init containers with the policy `Always` are sidecars."""

    resources: Resources | None = None
    restart_policy: str | None = None


class PodClaim(msgspec.Struct, rename="camel"):
    """An entry of `spec.resourceClaims`."""

    name: str
    resource_claim_name: str | None = None
    resource_claim_template_name: str | None = None


class ClaimStatus(msgspec.Struct, rename="camel"):
    """An entry of `status.resourceClaimStatuses`: the claim that was generated for the pod."""

    name: str
    resource_claim_name: str | None = None


class Gate(msgspec.Struct):
    """A scheduling gate."""

    name: str = ""


class PodSpec(msgspec.Struct, rename="camel"):
    """The pod spec fields that the extender reads."""

    containers: list[Container] | None = None
    init_containers: list[Container] | None = None
    resource_claims: list[PodClaim] | None = None
    scheduling_gates: list[Gate] | None = None
    priority: int | None = None
    restart_policy: str | None = None
    affinity: dict[str, Any] | None = None
    tolerations: list[dict[str, Any]] | None = None
    topology_spread_constraints: list[dict[str, Any]] | None = None


class PodStatus(msgspec.Struct, rename="camel"):
    """The part of a pod's status that names its generated ResourceClaims and its nominated node."""

    resource_claim_statuses: list[ClaimStatus] | None = None
    nominated_node_name: str | None = None


class Pod(msgspec.Struct):
    """The pod that is being scheduled."""

    metadata: Metadata
    spec: PodSpec | None = None
    status: PodStatus | None = None

    @property
    def key(self) -> str:
        """Return namespace and name, for messages."""
        return f"{self.metadata.namespace}/{self.metadata.name}"

    @property
    def essential(self) -> bool:
        """Whether the pod belongs to a DaemonSet or has a system-critical priority."""
        priority = (self.spec.priority or 0) if self.spec else 0
        return priority >= CRITICAL or any(owner.kind == "DaemonSet" for owner in self.metadata.owner_references or ())


class Victim(msgspec.Struct):
    """A preemption victim sent as a full Pod."""

    metadata: Metadata


class MetaPod(msgspec.Struct, gc=False):
    """A preemption victim identified by its UID."""

    uid: str = msgspec.field(default="", name="UID")


class Victims(msgspec.Struct):
    """The pods to evict from one node, as full Pod objects."""

    pods: list[Victim] | None = msgspec.field(default=None, name="Pods")
    broken_budgets: int = msgspec.field(default=0, name="NumPDBViolations")


class MetaVictims(msgspec.Struct):
    """The pods to evict from one node, by UID."""

    pods: list[MetaPod] | None = msgspec.field(default=None, name="Pods")
    broken_budgets: int = msgspec.field(default=0, name="NumPDBViolations")


class ExtenderArgs(msgspec.Struct, rename="pascal"):
    """A filter or prioritize request. `Nodes`, which is sent without `nodeCacheCapable`, is ignored."""

    pod: Pod
    node_names: list[NodeName] | None = None


class ExtenderFilterResult(msgspec.Struct, rename="pascal"):
    """A filter response. Each node is in exactly one list or map, so that none is dropped without a reason."""

    nodes: None = None
    node_names: list[str] | None = None
    failed_nodes: dict[str, str] = {}
    failed_and_unresolvable_nodes: dict[str, str] = {}
    error: str = ""


class HostPriority(msgspec.Struct, rename="pascal", gc=False):
    """Score of one node; the answer of prioritize is a bare list of them."""

    host: str
    score: int


class ExtenderPreemptionArgs(msgspec.Struct, rename="pascal"):
    """Request of preempt: UIDs where the extender is `nodeCacheCapable`, whole pods otherwise."""

    pod: Pod
    node_name_to_victims: dict[NodeName, Victims] | None = None
    node_name_to_meta_victims: dict[NodeName, MetaVictims] | None = None


class ExtenderPreemptionResult(msgspec.Struct, rename="pascal"):
    """A preempt response, which always identifies victims by UID."""

    node_name_to_meta_victims: dict[str, MetaVictims]


class ErrorBody(msgspec.Struct, rename="pascal"):
    """The body of an error response."""

    error: str


_ARGS = msgspec.json.Decoder(ExtenderArgs)
_PREEMPTION = msgspec.json.Decoder(ExtenderPreemptionArgs)
_ENCODER = msgspec.json.Encoder()

encode = _ENCODER.encode


def read_args(body: bytes | bytearray) -> ExtenderArgs:
    """Read a request of filter or prioritize.

    Raises
    ------
    BadRequest
        Not such a request, or one that carries Node objects instead of names.
    """
    asked = decode(_ARGS, body, "body")
    if asked.node_names is None:
        raise BadRequest("NodeNames: missing; set nodeCacheCapable: true in the extender's configuration")
    return asked


def read_preemption(body: bytes | bytearray) -> ExtenderPreemptionArgs:
    """Decode kube-scheduler's request to the extender's `preempt` verb. Raises `BadRequest` if it is malformed."""
    return decode(_PREEMPTION, body, "body")


def candidates(asked: ExtenderPreemptionArgs) -> dict[str, MetaVictims]:
    """Return the proposed victims' UIDs by node, whether the request carried UIDs or full pods."""
    if asked.node_name_to_meta_victims is not None:
        return asked.node_name_to_meta_victims
    whole = asked.node_name_to_victims or {}
    return {name: MetaVictims(_uids(victims), victims.broken_budgets) for name, victims in whole.items()}


def _uids(victims: Victims) -> list[MetaPod]:
    return [MetaPod(victim.metadata.uid) for victim in victims.pods or ()]


def decode[Decoded](
    decoder: msgspec.json.Decoder[Decoded], text: bytes | bytearray | msgspec.Raw, where: str
) -> Decoded:
    """Decode JSON. Oversized or malformed input raises a `BadRequest` whose message begins with `where`."""
    if len(text) > MAX_BYTES:
        raise BadRequest(f"{where} of {len(text)} bytes is larger than {MAX_BYTES}")
    try:
        return decoder.decode(text)
    except RecursionError:
        raise BadRequest(f"{where}: nested too deeply") from None
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise BadRequest(f"{where}: {error}") from None
