"""How placements are scored, as one frozen value: a versioned ``ScoringPolicy`` document, strictly validated."""

from dataclasses import dataclass, field
from typing import Annotated, Any, Literal

import pydantic

from scheduler.placement import expected_pods

PodRule = Literal[
    "opportunity-cost",
    "fgd",
    "best-fit",
    "dot-product",
    "clustering",
    "packing",
    "random",
    "least-allocated",
    "most-allocated",
    "first-fit",
]
"""Which node a lone pod gets. Sources: FGD (ATC'23) and its baselines; kube-scheduler's NodeResourcesFit; DRA first fit."""

DomainRule = Literal["opportunity-cost", "tas-best-fit", "tas-least-free", "first-fit"]
"""Which domain a gang gets. Sources: Kueue topology-aware scheduling's two orders; DRA first fit."""

DeviceRule = Literal["best-subset", "first-fit"]
"""Which GPUs of the node: by predicted ring bandwidth and what is left over, or the lowest free indices."""

Weight = Annotated[int, pydantic.Field(strict=True, ge=0, le=1_000_000)]


POD_WEIGHTS: dict[PodRule, dict[str, int]] = {
    "opportunity-cost": {
        "fragmentation": 300,
        "stranded": 4000,
        "left": 100,
        "open": 75,
        "value": 5000,
        "gpu_left": 150,
        "pressure": 500,
        "left_cpu": 60,
        "bandwidth": 400,
        "scarcity": 500,
    }
}
"""Weights that a rule reads, per mille, and their defaults; ``docs/adr/0003`` says how these were found."""


GANG_WEIGHTS: dict[DomainRule, dict[str, int]] = {
    "opportunity-cost": {"bandwidth": 400, "nodes": 100, "domains": 50, "span": 50, "pressure": 0, "mixed": 0}
}
"""Weights of the terms of ``gang_price``, per mille. Communication is 30-50 % of a training step (Arnold, arXiv
2509.15940), so a gang at half its bandwidth wastes about a fifth of its GPUs; the rest is judgement.

Those of the choice of GPU models are 0 here, since decision logs of earlier releases name none; the policy ``muster`` has them.
"""


EXPECTED = " Needs expectedPods."

POD_TERMS = {
    "bandwidth": "GPUs of the pod, times the share by which their links on the node are slower than the cluster's best.",
    "left": "GPUs that stay free on the node, in eighths. More gives the tightest fit.",
    "open": "1 if all GPUs of the node are free. More keeps whole nodes for large pods.",
    "value": "What the GPUs that the pod touches lose in worth. More puts shares and MIG partitions on GPUs in use.",
    "gpu_left": "For a share, what stays free of its GPU. More gives the tightest fit.",
    "left_cpu": "For a pod without GPUs, the free GPUs of the node, in eighths. More keeps it away from them.",
    "fragmentation": "Growth of the free GPUs that the average pod can't use." + EXPECTED,
    "stranded": "Growth of the free GPUs for which the node has too few CPUs left." + EXPECTED,
    "pressure": "GPUs of the pod, times the demand that needs them: nodes of a multi-node NVLink fabric, and with "
    "expectedPods also scarce GPU models. More leaves these to others.",
    "scarcity": "Opening a free node, the more the fewer are left for pods that need a whole one." + EXPECTED,
}
GANG_TERMS = {
    "bandwidth": "GPUs of the gang, times the share by which its predicted bandwidth is below the cluster's best.",
    "nodes": "GPUs that later pods of 1, 2, 4 or 8 GPUs can't use any more. More fills the nodes that are in use.",
    "domains": "The same for free nodes in each rack and block. More keeps whole racks for large gangs.",
    "span": "1 for each node, rack and block that the gang touches. More gives a compact gang.",
    "mixed": "GPUs of the gang, times the share by which its slowest GPU model is slower. More keeps it on one model.",
    "pressure": "GPUs of the gang, times the demand that needs their model." + EXPECTED,
}
"""What each weight multiplies, for ``kubectl explain`` and the manual."""


def _weights(terms: dict[str, str], defaults: dict[str, int]) -> Any:
    """Return the field of a rule's weights, with a schema that describes each."""
    each = pydantic.TypeAdapter(Weight).json_schema()
    named = {name: each | {"description": f"{text} Default: {defaults[name]}."} for name, text in terms.items()}
    about = "Weights of the rule opportunity-cost, per mille; terms are in GPUs. Only their ratios matter."
    return pydantic.Field({}, description=about, json_schema_extra={"properties": dict(named)})


class _Frozen(pydantic.BaseModel):
    model_config = pydantic.ConfigDict(frozen=True, extra="forbid", populate_by_name=True)


def _check_weights(rule: str, known: dict[str, int], given: dict[str, int]) -> None:
    """Refuse weights that a rule does not read."""
    unknown = sorted(set(given) - set(known))
    if unknown:
        reads = f"it reads {', '.join(sorted(known))}" if known else "it reads none"
        raise ValueError(f"rule {rule} has no weight {', '.join(unknown)}; {reads}")


class PodScoring(_Frozen):
    """How the node of a standalone pod is chosen."""

    rule: PodRule = pydantic.Field(
        "opportunity-cost",
        description="opportunity-cost, the default, weighs what a place uses up. least-allocated spreads and most-allocated "
        "packs, as in kube-scheduler. The others are published rules, for comparisons.",
    )
    weights: dict[str, Weight] = _weights(POD_TERMS, POD_WEIGHTS["opportunity-cost"])

    @pydantic.model_validator(mode="after")
    def _known_weights(self) -> "PodScoring":
        _check_weights(self.rule, POD_WEIGHTS.get(self.rule, {}), self.weights)
        return self


class GangScoring(_Frozen):
    """How the nodes of a gang of several pods are chosen, and the GPUs of any pod."""

    domains: DomainRule = pydantic.Field(
        "opportunity-cost",
        description="opportunity-cost, the default, weighs what a place uses up. tas-best-fit and tas-least-free are the "
        "orders of Kueue's topology-aware scheduling. first-fit takes the first nodes.",
    )
    devices: DeviceRule = pydantic.Field(
        "best-subset",
        description="best-subset, the default, takes the GPUs of a node with the fastest links. first-fit takes the first.",
    )
    weights: dict[str, Weight] = _weights(GANG_TERMS, GANG_WEIGHTS["opportunity-cost"])

    @pydantic.model_validator(mode="after")
    def _known_weights(self) -> "GangScoring":
        _check_weights(self.domains, GANG_WEIGHTS.get(self.domains, {}), self.weights)
        return self


class Metadata(_Frozen):
    """Name of the policy, as reports and decisions show it."""

    name: Annotated[str, pydantic.Field(pattern=r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$", max_length=63)]


Expected = Annotated[
    tuple[expected_pods.ExpectedPod, ...],
    pydantic.Field(
        alias="expectedPods",
        max_length=expected_pods.MAX_KINDS,
        description="The mix of pods for which capacity should stay usable; muster-sim policy expect takes it from a "
        "trace. A policy without it has that of the cluster's policy.",
    ),
]


class Spec(_Frozen):
    """Scoring of lone pods and of gangs."""

    pods: PodScoring = PodScoring()
    gangs: GangScoring = GangScoring()
    expected: Expected = ()

    @pydantic.model_serializer(mode="wrap")
    def _as_before(self, dump: pydantic.SerializerFunctionWrapHandler) -> dict[str, Any]:
        """Leave out an empty list: earlier releases refuse the field, and digests of policies would change."""
        return {name: part for name, part in dump(self).items() if self.expected or not name.startswith("expected")}


class ScoringPolicy(_Frozen):
    """One policy document."""

    api_version: Annotated[Literal["muster.dev/v1alpha1"], pydantic.Field(alias="apiVersion")] = "muster.dev/v1alpha1"
    kind: Literal["ScoringPolicy"] = "ScoringPolicy"
    metadata: Metadata
    spec: Spec = Spec()


@dataclass(frozen=True, slots=True)
class Assignment:
    """Who gets which policy. The policies are `plain`, so that the decision log can hold them.

    Attributes
    ----------
    cluster : dict or None
        For gangs that have no other; None for the policy with which the fleet was compiled.
    named : dict of name to dict
        Those that workloads and tenants can have.
    tenants : dict of tenant to name
    """

    cluster: dict[str, Any] | None = None
    named: dict[str, dict[str, Any]] = field(default_factory=dict)
    tenants: dict[str, str] = field(default_factory=dict)


def plain(chosen: ScoringPolicy) -> dict[str, Any]:
    """Return a policy as the values of its document."""
    return chosen.model_dump(mode="json", by_alias=True)


def expecting(chosen: ScoringPolicy, pods: Expected) -> ScoringPolicy:
    """Return a policy with other expected pods."""
    return chosen.model_copy(update={"spec": chosen.spec.model_copy(update={"expected": pods})})


def pod_weights(chosen: ScoringPolicy) -> dict[str, int]:
    """Return all weights of the pod rule: those of the document, defaults for the rest."""
    pods = chosen.spec.pods
    return POD_WEIGHTS.get(pods.rule, {}) | pods.weights


def gang_weights(gangs: GangScoring) -> dict[str, int]:
    """Return all weights of the domain rule: those of the document, defaults for the rest."""
    return GANG_WEIGHTS.get(gangs.domains, {}) | gangs.weights
