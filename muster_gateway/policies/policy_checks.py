"""Finds likely mistakes in a valid policy, for ``policy check``.

``policy check`` refuses all faults. ``run`` loads such a policy and logs the same messages: it decides as it always did, and
a gateway that refused to start after an upgrade would refuse every request.
"""

import re
from collections.abc import Iterator

import yaml

from muster_gateway.policies import comparisons, memberships, policy_documents, reachability
from muster_gateway.policies.compiled_policies import QUOTE, CompiledPolicy
from scheduler.common import bad_input, document

STRINGS = re.compile(r""""(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'""")
OTHER_BASE = re.compile(r"[-+]?(0[0-9_]+|[0-9_]+(:[0-9_.]+)+)")
"""Numbers that YAML reads as octal or in base 60."""

LIMITS = ("approval", "rate", "budget", "tokensPerMinute", "gpuHours", "tokens", "expires")
"""Fields that restrict, so that an empty one silently allows."""

NUMBERS = ("validS", "uses", "requests", "perS", "burst", "gpuHours", "tokens", "tokensPerMinute", "priority")


def faults(file: str, policy: CompiledPolicy) -> list[bad_input.BadInput]:
    """Return the faults of a policy in the order of their lines; `file` is its name in messages."""
    source = document.parse(file, policy.text, policy_documents.PolicyError)
    found = [*_misread(source, policy.text), *_of_rules(source, policy), *_of_tenants(source, policy)]
    return sorted({str(fault): fault for fault in found}.values(), key=lambda fault: fault.line)


def notes(file: str, policy: CompiledPolicy) -> list[bad_input.BadInput]:
    """Return the settings that do less than a reader may expect. They are no faults, so ``policy check`` passes."""
    source, spec = document.parse(file, policy.text, policy_documents.PolicyError), policy.document.spec
    found: list[bad_input.BadInput] = []
    for row, tenant in enumerate(spec.tenants):
        if tenant.budget and "over" not in tenant.budget.model_fields_set:
            problem = f"the budget of tenant {tenant.name} is only reported, and no request is refused beyond it"
            remedy = "add `over: refuse` to enforce it, or `over: warn` to confirm this"
            found.append(source.fault(("spec", "tenants", row, "budget"), problem, remedy=remedy))
    for row, pool in enumerate(spec.pools):
        if pool.partner is not None:
            remedy = "remove it, and use llm-d's scorers to keep prefill and decode pods close"
            found.append(source.fault(("spec", "pools", row, "partner"), "this field has no effect", remedy=remedy))
    return found


def _scalars(node: yaml.Node, place: document.Place) -> Iterator[tuple[document.Place, yaml.ScalarNode]]:
    if isinstance(node, yaml.ScalarNode):
        yield place, node
    elif isinstance(node, yaml.SequenceNode):
        for index, child in enumerate(node.value):
            yield from _scalars(child, (*place, index))
    else:
        for key, child in node.value:
            yield from _scalars(child, (*place, key.value))


def _misread(source: document.Document, text: str) -> Iterator[bad_input.BadInput]:
    """Find values that YAML reads in another way than people do."""
    text = text.removeprefix("\ufeff")  # the parser in C does not count it
    top = yaml.compose(text, getattr(yaml, "CSafeLoader", yaml.SafeLoader))
    assert top is not None, "the policy was read"
    for place, node in _scalars(top, ()):
        if place[:1] != ("spec",):
            continue
        written, kind = text[node.start_mark.index : node.end_mark.index], node.tag.rpartition(":")[2]
        if place[-1] == "when":
            if re.match(r"(&\S+\s+)?!\s", written):
                yield source.fault(place, "YAML drops the leading !, so the rule means the opposite", remedy=QUOTE)
            if _swallows_lines(written, node.value):
                problem = "YAML joins these lines, so the comment (//) hides the rest of the expression"
                yield source.fault(place, problem, remedy="write the expression as a block, after `when: |`")
        elif kind == "null" and place[-1] in LIMITS:
            remedy = "write {} for the defaults" if place[-1] == "approval" else "give it a value, or remove it"
            yield source.fault(place, "the field is empty, which means that there is no such limit", remedy=remedy)
        elif kind in ("int", "float") and OTHER_BASE.fullmatch(written):
            problem = f"YAML reads {written} as {yaml.safe_load(written)}"
            yield source.fault(place, problem, remedy="write a decimal number without leading zeros")
        elif kind == "bool" and place[-1] in NUMBERS:
            yield source.fault(
                place, f"YAML reads {written} as {int(yaml.safe_load(written))}", remedy="write a number"
            )


def _swallows_lines(written: str, value: str) -> bool:
    """Return whether a comment of CEL goes on beyond the line in which it was written."""
    comments = [line.partition("//")[2] for line in STRINGS.sub('""', value).splitlines()]
    lines = [STRINGS.sub('""', line) for line in written.splitlines()]
    return len(lines) > 1 and any(
        not any(comment.strip() in line for line in (*lines, *written.splitlines())) for comment in comments
    )


def _of_rules(source: document.Document, policy: CompiledPolicy) -> Iterator[bad_input.BadInput]:
    earlier = reachability.EarlierRules(policy)
    for row, (rule, expression) in enumerate(policy.rules):
        place = ("spec", "rules", row)
        mistakes = list(comparisons.mistakes(expression, policy.document.spec))
        if not mistakes and rule.when.strip() != "false":  # which turns a rule off on purpose
            deciding = earlier.add(rule.name, expression)
            mistakes = [] if deciding is None else [_unreachable(deciding)]
        for mistake in mistakes:
            yield source.fault((*place, "when"), mistake.problem, remedy=mistake.remedy)
        for field in ("approval", "rate") if rule.effect == "deny" else ():
            if getattr(rule, field):
                problem = f"the rule denies, so its {field} never applies"
                yield source.fault((*place, field), problem, remedy=f"remove `effect: deny`, or the {field}")
        if rule.scopes and rule.effect == "deny":
            problem = "the rule denies, whatever scopes a client has"
            yield source.fault((*place, "scopes"), problem, remedy="remove `effect: deny`, or the scopes")
        if rule.reason and "effect" not in rule.model_fields_set and not (rule.approval or rule.rate or rule.scopes):
            problem = "the rule has a reason for a refusal, but allows"
            yield source.fault((*place, "reason"), problem, remedy="add `effect: deny`, or `effect: allow`")


def _unreachable(deciding: list[str]) -> comparisons.Mistake:
    if not deciding:
        remedy = "join alternatives with ||; a request has one path, one tenant, and either a model or a tool"
        return comparisons.Mistake("no request meets all conditions of this rule", remedy)
    problem = f"no request reaches this rule, because rule {' or '.join(deciding)} decides first"
    return comparisons.Mistake(problem, f"move it before {' and '.join(deciding)}, or remove it")


def _of_tenants(source: document.Document, policy: CompiledPolicy) -> Iterator[bad_input.BadInput]:
    spec = policy.document.spec
    issuers = [issuer.issuer for issuer in spec.trust.issuers if issuer.kind == "User"]
    for row, tenant in enumerate(spec.tenants):
        place = ("spec", "tenants", row)
        for field, mistake in memberships.mistakes(policy, row):
            yield source.fault((*place, *field), mistake.problem, remedy=mistake.remedy)
        for claim in tenant.claims:
            if remedy := comparisons.unknown_claim(claim, spec):
                yield source.fault((*place, "claims", claim), f"no principal has the claim {claim}", remedy=remedy)
        if tenant.issuer and tenant.issuer not in issuers:
            remedy = "add it to spec.trust.issuers with kind User"
            yield source.fault((*place, "issuer"), "no such issuer", tenant.issuer, remedy)
        elif (tenant.groups or tenant.claims) and not tenant.issuer and len(issuers) > 1:
            problem = "each of several issuers could put its users into this tenant"
            yield source.fault(place, problem, remedy="say whose groups and claims are meant, with `issuer`")
