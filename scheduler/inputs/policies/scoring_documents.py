"""Parses ``ScoringPolicy`` documents as users write them: an optional preset, overrides, and a scope."""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Annotated, Literal

import pydantic

from scheduler.common import bad_input, document
from scheduler.core.placement import scoring_policies
from scheduler.inputs.policies import presets


class AppliesTo(pydantic.BaseModel):
    """Where this policy is the default. A workload's annotation takes precedence, then its tenant, then the cluster."""

    model_config = document.STRICT

    cluster: Annotated[bool, pydantic.Field(strict=True)] = pydantic.Field(
        False,
        description="If true, this policy is the cluster's default instead of --policy. Only one policy may set it.",
    )
    tenants: tuple[Annotated[str, pydantic.Field(min_length=1)], ...] = pydantic.Field(
        (),
        description="The tenants, with their descendants, for which this policy is the default. Only one policy may "
        "list a given tenant.",
    )


class Spec(pydantic.BaseModel):
    """Rules and weights. The cost of a placement is the weighted sum of its scoring terms. Muster chooses the cheapest
    placement that fits."""

    model_config = document.STRICT

    applies_to: AppliesTo = AppliesTo()
    preset: presets.Preset | None = pydantic.Field(
        None,
        description="Supplies the weights that you omit in spec.pods and spec.gangs. "
        + " ".join(f"{name}: {purpose}." for name, purpose in presets.PURPOSES.items())
        + " Without a preset, the weights are those of default, except that the gang weights pressure and mixed are 0.",
    )
    pods: scoring_policies.PodScoring = scoring_policies.PodScoring()
    gangs: scoring_policies.GangScoring = scoring_policies.GangScoring()
    expected: scoring_policies.Expected = ()
    run_time: scoring_policies.RunTime = scoring_policies.RunTime()


class _Document(pydantic.BaseModel):
    model_config = document.STRICT

    api_version: Literal["muster.dev/v1alpha1"] = "muster.dev/v1alpha1"
    kind: Literal["ScoringPolicy"] = "ScoringPolicy"
    metadata: scoring_policies.Metadata
    spec: Spec = Spec()


@dataclass(frozen=True, slots=True)
class Scoped:
    """A scoring policy with its scope: whether it is the cluster's default, and the tenants whose default it is."""

    policy: scoring_policies.ScoringPolicy
    cluster: bool = False
    tenants: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        return self.policy.metadata.name


def checked(source: document.Document) -> Scoped:
    """Validate a ScoringPolicy document, apply its preset, and return it with its scope, or raise `BadInput`."""
    source = document.as_written(source)
    written = source.check(_Document)
    if (preset := written.spec.preset) is not None:
        own = source.value["spec"]
        parts = {part: presets.filled(preset, part, own.get(part, {})) for part in ("pods", "gangs")}
        written = replace(source, value=source.value | {"spec": own | parts}).check(_Document)
    spec = scoring_policies.Spec(**{name: getattr(written.spec, name) for name in scoring_policies.Spec.model_fields})
    scope = written.spec.applies_to
    return Scoped(scoring_policies.ScoringPolicy(metadata=written.metadata, spec=spec), scope.cluster, scope.tenants)


def of_preset(name: str, error: type[bad_input.BadInput]) -> scoring_policies.ScoringPolicy:
    """Build a scoring policy from a built-in set of weights, such as "training". Raise `error` for an unknown name."""
    if name not in presets.SPECS:
        raise error(
            "there is no preset with this name", value=name, remedy=f"the presets are {', '.join(presets.SPECS)}"
        )
    content = {"metadata": {"name": f"preset-{name}"}, "spec": {"preset": name}}
    return checked(document.of(name, content, error)).policy


def check_scope(policy: Scoped, others: Iterable[Scoped], error: type[bad_input.BadInput]) -> None:
    """Raise `error` if the cluster or a tenant would have two default scoring policies."""
    for other in others:
        remedy = f"remove it from spec.appliesTo of {other.name} first"
        if policy.cluster and other.cluster:
            problem = f"ScoringPolicy {other.name} applies to the cluster already"
            raise error(problem, field="spec.appliesTo.cluster", remedy=remedy)
        if shared := [tenant for tenant in policy.tenants if tenant in other.tenants]:
            problem = f"ScoringPolicy {other.name} applies to the tenant {shared[0]} already"
            raise error(problem, field="spec.appliesTo.tenants", remedy=remedy)


def assignment(objects: Iterable[Scoped], file: Scoped | None = None) -> scoring_policies.Assignment:
    """Build the assignment of policies to the cluster and to tenants.

    `file`, the policy from ``--policy``, is the cluster's default unless one of `objects` applies to the cluster.
    """
    by_name = sorted(objects, key=lambda each: each.name)
    cluster = next((each for each in by_name if each.cluster), file)
    return scoring_policies.Assignment(
        scoring_policies.to_json_dict(cluster.policy) if cluster else None,
        {each.name: scoring_policies.to_json_dict(each.policy) for each in by_name},
        {tenant: each.name for each in by_name for tenant in each.tenants},
    )
