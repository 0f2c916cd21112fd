"""Finds parts of a rule's expression that have the same answer for every request, which is never what its author meant.

Only comparisons of a name with literal text are examined. Anything else may be true for some request, and passes.
"""

import json
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import get_args

import pydantic

from muster_gateway.policies import expressions, policy_documents, spellings
from muster_gateway.principals import api_keys, principals
from muster_gateway.protocols.cel import cel_pb2

EQUALS = ("_==_", "_!=_")
TESTS: Mapping[str, Callable[[str, str], bool]] = {
    "equals": str.__eq__,
    "startsWith": str.startswith,
    "endsWith": str.endswith,
    "contains": str.__contains__,
}
CLAIMS = "principal.claims"
ACTIONS = {"toolscall": "call-tool", "calltool": "call-tool", "infer": "infer", "inference": "infer"}
"""By their letters alone, the actions that people mean. MCP's other methods and AuthZEN's actions are any text."""

IDENTITY_FORMS = ("spiffe://", "system:serviceaccount:")
IDENTITY_REMEDY = "write spiffe://..., system:serviceaccount:NAMESPACE:NAME, ISSUER#SUBJECT or api-key:NAME"

_POOL = pydantic.TypeAdapter(policy_documents.PoolName)


@dataclass(frozen=True, slots=True)
class Mistake:
    """What is wrong with a part of an expression."""

    problem: str
    remedy: str


@dataclass(frozen=True, slots=True)
class Comparison:
    """A name that is compared with literal text; `test` is a key of `TESTS`."""

    name: str
    test: str
    text: str


def mistakes(expression: expressions.Expression, spec: policy_documents.PolicySpec) -> Iterator[Mistake]:
    """Yield the mistakes of an expression."""
    for node in _nodes(expression.tree()):
        for comparison in of(node):
            if remedy := _impossible(comparison, spec):
                verb = "is never" if comparison.test == "equals" else f"never passes {comparison.test} with"
                yield Mistake(f"{comparison.name} {verb} {json.dumps(comparison.text, ensure_ascii=False)}", remedy)
        if (claim := selected_claim(node) or _tested_claim(node)) and (remedy := unknown_claim(claim, spec)):
            yield Mistake(f"no principal has the claim {claim}", remedy)
        yield from _broken_pattern(node)
        yield from _contradiction(node)


def unknown_claim(name: str, spec: policy_documents.PolicySpec) -> str:
    """Return the remedy for a claim that no principal has; "" if one may. AuthZEN's callers can send any."""
    known = sorted({*principals.NO_CLAIMS, *(claim for issuer in spec.trust.issuers for claim in issuer.claims)})
    if name in known or spec.trust.gateways:
        return ""
    return f"use one of {', '.join(known)}, or add it to spec.trust.issuers[].claims"


def unknown_identity(text: str, spec: policy_documents.PolicySpec) -> str:
    """Return the remedy if no principal can have an id, else "". AuthZEN's callers can send any."""
    if not text or spec.trust.gateways:
        return ""
    if text.startswith(api_keys.PREFIX):
        is_known = any(text == f"{api_keys.PREFIX}{key.name}" for key in spec.trust.api_keys)
        return "" if is_known else "use the name of a key in spec.trust.apiKeys"
    return "" if text.startswith(IDENTITY_FORMS) or "#" in text else IDENTITY_REMEDY


def _nodes(node: cel_pb2.Expr) -> Iterator[cel_pb2.Expr]:
    yield node
    for child in children(node):
        yield from _nodes(child)


def children(node: cel_pb2.Expr) -> list[cel_pb2.Expr]:
    """Return the expressions directly below one."""
    kind = node.WhichOneof("kind")
    below = {
        "select": [node.select.operand],
        "call": _operands(node),
        "list": list(node.list.elements),
        "comprehension": [node.comprehension.iter_range, node.comprehension.loop_step],
    }
    return below.get(kind or "", [])


def _operands(node: cel_pb2.Expr) -> list[cel_pb2.Expr]:
    return [node.call.target, *node.call.args] if node.call.HasField("target") else list(node.call.args)


def _text(node: cel_pb2.Expr) -> str | None:
    return node.constant.string_value if node.constant.HasField("string_value") else None


def selected_claim(node: cel_pb2.Expr) -> str:
    """Return the claim that a node selects, in any of CEL's notations."""
    if node.select.operand.ident.name == CLAIMS:
        return node.select.field
    operands = _operands(node)
    if node.call.function in ("_[_]", "_[?_]", "_?._") and operands[0].ident.name == CLAIMS:
        return _text(operands[1]) or ""
    return ""


def _tested_claim(node: cel_pb2.Expr) -> str:
    operands = _operands(node)
    return (_text(operands[0]) or "") if node.call.function == "@in" and operands[1].ident.name == CLAIMS else ""


def _name(node: cel_pb2.Expr) -> str:
    claim = selected_claim(node)
    return f"{CLAIMS}.{claim}" if claim else node.ident.name


def of(node: cel_pb2.Expr) -> Iterator[Comparison]:
    """Yield the comparisons of one node: one for each text in a list, and ``equals`` for ``!=`` too."""
    function, operands = node.call.function, _operands(node)
    pairs: list[tuple[cel_pb2.Expr, cel_pb2.Expr]] = []
    if function in EQUALS:
        pairs = [(operands[0], operands[1]), (operands[1], operands[0])]
    elif function == "@in":
        pairs = [(operands[0], element) for element in operands[1].list.elements]
    elif function in TESTS:
        pairs = [(operands[0], operands[1])]
    for named, literal in pairs:
        if (name := _name(named)) and (text := _text(literal)) is not None:
            yield Comparison(name, function if function in TESTS else "equals", text)


def _impossible(comparison: Comparison, spec: policy_documents.PolicySpec) -> str:
    """Return the remedy for a comparison that no request passes, "" for others."""
    name, text = comparison.name, comparison.text
    choices = {
        expressions.TENANT: ("", *(tenant.name for tenant in spec.tenants)),
        "principal.kind": get_args(principals.Kind),
        "principal.evidence": ("", *principals.EVIDENCE, *(f"asserted by {each}" for each in spec.trust.gateways)),
    }.get(name)
    if choices is not None:
        if any(TESTS[comparison.test](choice, text) for choice in choices):
            return ""
        return f"use one of {', '.join(map(json.dumps, choices))}"
    if name.startswith(f"{CLAIMS}."):
        is_list = isinstance(principals.NO_CLAIMS.get(name.removeprefix(f"{CLAIMS}.")), list)
        return f"it is a list: write {json.dumps(text)} in {name}" if is_list else ""
    if "*" in text and name in (*expressions.REQUEST, "principal.id"):
        return "* is no wildcard here: use startsWith, endsWith or matches"
    if name == "principal.id":
        return unknown_identity(text, spec) if comparison.test == "equals" else ""
    check = _REQUEST_CHECKS.get(name)
    return check(text, comparison.test) if check and text else ""


def _method(text: str, test: str) -> str:
    return "" if text == text.upper() else f'methods are in upper case: write "{text.upper()}"'


def _host(text: str, test: str) -> str:
    read = spellings.host(text) if test in ("equals", "endsWith") else text.lower()
    return "" if read == text and "/" not in text else "hosts are in lower case, without scheme, port and final dot"


def _path(text: str, test: str) -> str:
    if test in ("equals", "startsWith") and not text.startswith("/"):
        return "paths begin with /"
    if "?" in text:
        return "request.path has no query"
    read, doubt = spellings.read(text)
    if doubt:
        return f"such requests are refused before any rule: {doubt}" if test == "equals" or "%" in text else ""
    return "" if read == text else f'rules see it decoded: write "{read}"'


def _pool(text: str, test: str) -> str:
    try:
        _POOL.validate_python(text if test == "equals" else "any/pool")
    except pydantic.ValidationError:
        return "write NAMESPACE/NAME"
    return "" if text == text.lower() else "pools are in lower case"


def _action(text: str, test: str) -> str:
    meant = ACTIONS.get(re.sub("[^a-z]", "", text.lower()), text)
    if test == "equals":
        return "" if meant == text else f'write "{meant}"'
    misses_calls = text.startswith("tools") and TESTS[test]("tools/call", text)
    return 'calls of tools have the action "call-tool": name it, and "tools/list"' if misses_calls else ""


_REQUEST_CHECKS: Mapping[str, Callable[[str, str], str]] = {
    "request.method": _method,
    "request.host": _host,
    "request.path": _path,
    "request.pool": _pool,
    "request.action": _action,
}


def _broken_pattern(node: cel_pb2.Expr) -> Iterator[Mistake]:
    pattern = _text(_operands(node)[-1]) if node.call.function == "matches" else None
    if pattern is None:
        return
    if "\b" in pattern:
        yield Mistake("\\b in a quoted pattern is a backspace", 'write the pattern as r"..." in single YAML quotes')
    elif not expressions.is_pattern(pattern):
        yield Mistake(f"{json.dumps(pattern)} is no regular expression", "use RE2's syntax, in which any text is .*")


def _contradiction(node: cel_pb2.Expr) -> Iterator[Mistake]:
    """Find ``a == "x" && a == "y"`` and ``a != "x" || a != "y"``."""
    wanted = {"_&&_": "_==_", "_||_": "_!=_"}.get(node.call.function)
    if wanted is None:
        return
    seen: dict[str, str] = {}
    for term in _terms(node, node.call.function):
        for comparison in of(term) if term.call.function == wanted else ():
            if seen.setdefault(comparison.name, comparison.text) != comparison.text:
                both = json.dumps([seen[comparison.name], comparison.text])
                remedy = f"{comparison.name} in {both}" if wanted == "_==_" else f"!({comparison.name} in {both})"
                yield Mistake(f"{comparison.name} can't have two values at once", f"write {remedy}")


def _terms(node: cel_pb2.Expr, function: str) -> Iterator[cel_pb2.Expr]:
    if node.call.function != function:
        yield node
        return
    for operand in node.call.args:
        yield from _terms(operand, function)
