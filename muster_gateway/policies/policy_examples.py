"""``GatewayPolicyExamples``: test cases for a policy, each a request with its expected decision."""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any, Literal

import pydantic
from pydantic import alias_generators

from muster_gateway.policies import model_routes, spellings
from muster_gateway.policies.compiled_policies import CompiledPolicy, Verdict
from muster_gateway.policies.gateway_requests import GatewayRequest
from muster_gateway.policies.policy_documents import PolicyError
from muster_gateway.principals.principals import NO_CLAIMS, Kind, Principal
from scheduler.common import document


class _Frozen(pydantic.BaseModel):
    model_config = pydantic.ConfigDict(
        frozen=True, extra="forbid", alias_generator=alias_generators.to_camel, populate_by_name=True
    )


class ExamplePrincipal(_Frozen):
    """Who asks; an unknown client if `id` is empty."""

    id: str = ""
    kind: Kind = "workload"
    evidence: str = ""
    actors: list[str] = []
    claims: dict[str, Any] = {}

    def principal(self) -> Principal:
        """Return the value that rules read."""
        kind = self.kind if self.id else "anonymous"
        return Principal(self.id, kind, self.evidence, tuple(self.actors), claims={**NO_CLAIMS, **self.claims})


class ExampleRequest(_Frozen):
    """What is asked for; `body_known` is false for WebSockets and for bodies of which the gateway shows only a part."""

    method: str = "POST"
    host: str = ""
    path: str = "/"
    pool: str = ""
    model: str = ""
    tool: str = ""
    action: str = ""
    context: dict[str, str] = {}
    body_known: bool = True

    def request(self) -> GatewayRequest:
        """Return the value that rules read, as the gateway makes it of such a request."""
        path, doubt = spellings.read(self.path.partition("?")[0])
        read: dict[str, Any] = {"host": spellings.host(self.host), "path": path, "ambiguous": doubt}
        unread = "" if self.body_known else "the body is not known"
        if self.action == "infer" and not self.model:
            unread = model_routes.UNNAMED
            read["is_whole"] = self.body_known
        return GatewayRequest(**self.model_dump(exclude={"body_known"}) | read, unread=unread)


class Expected(_Frozen):
    """The right answer; `rule` and `tenant` are compared where they are given."""

    effect: Literal["allow", "deny"]
    rule: str | None = None
    tenant: str | None = None


class Example(_Frozen):
    """One request and its right answer."""

    name: Annotated[str, pydantic.Field(min_length=1)]
    principal: ExamplePrincipal = ExamplePrincipal()
    request: ExampleRequest = ExampleRequest()
    expect: Expected


class ExampleSpec(_Frozen):
    """The examples."""

    examples: Annotated[list[Example], pydantic.Field(min_length=1)]


class GatewayPolicyExamples(_Frozen):
    """One document of examples."""

    api_version: Annotated[Literal["muster.dev/v1alpha1"], pydantic.Field(alias="apiVersion")]
    kind: Literal["GatewayPolicyExamples"]
    spec: ExampleSpec


@dataclass(frozen=True, slots=True)
class Result:
    """An example beside what the policy answers; `problem` is "" where they agree."""

    example: Example
    verdict: Verdict
    problem: str


def read(path: Path) -> list[Example]:
    """Read examples.

    Raises
    ------
    PolicyError
    """
    return document.read(path, PolicyError).check(GatewayPolicyExamples).spec.examples


def run(policy: CompiledPolicy, examples: list[Example]) -> Iterator[Result]:
    """Yield each example with the policy's answer. Limits, budgets and approvals are left out: they depend on the hour."""
    for example in examples:
        verdict = policy.verdict(example.principal.principal(), policy.pools.resolved(example.request.request()))
        yield Result(example, verdict, "; ".join(_differences(example.expect, verdict)))


def _differences(expected: Expected, verdict: Verdict) -> Iterator[str]:
    effect = "deny" if verdict.reason else "allow"
    if effect != expected.effect:
        yield f"is {'denied' if verdict.reason else 'allowed'} by rule {verdict.rule.name}" + (
            f": {verdict.reason}" if verdict.reason else ""
        )
    elif expected.rule not in (None, verdict.rule.name):
        yield f"rule {verdict.rule.name} answers, not {expected.rule}"
    if expected.tenant not in (None, verdict.tenant):
        yield f"the tenant is {verdict.tenant or 'none'}, not {expected.tenant or 'none'}"


def unused(policy: CompiledPolicy, results: list[Result]) -> list[str]:
    """Return the rules that no example reaches."""
    reached = {result.verdict.rule.name for result in results}
    return [rule.name for rule, _ in policy.rules if rule.name not in reached]
