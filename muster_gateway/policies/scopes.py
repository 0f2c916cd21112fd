"""OAuth scopes: which ones a rule wants, and which ones would turn a refusal into an allowed request."""

import re
from collections.abc import Callable, Iterator, Sequence

from muster_gateway.policies import comparisons, expressions, policy_documents
from muster_gateway.principals import trust_documents
from muster_gateway.principals.principals import Principal
from muster_gateway.protocols.cel import cel_pb2

_SCOPE = re.compile(trust_documents.SCOPE)


def granted_scopes(principal: Principal) -> list[str]:
    """Return the scopes of a principal that a header can name."""
    given = principal.claims.get("scopes")
    listed = given if isinstance(given, list | tuple) else ()  # AuthZEN's callers can send anything
    return [scope for scope in listed if isinstance(scope, str) and _SCOPE.fullmatch(scope)]


def wanted(rule: policy_documents.Rule, expression: expressions.Expression) -> list[str]:
    """Return the scopes that a rule declares, and those that its condition tests in the client's favour."""
    allows = rule.effect == "allow"
    return [*(rule.scopes if allows else ()), *_tested(expression.tree(), allows)]


def _tested(node: cel_pb2.Expr, helps: bool) -> Iterator[str]:
    if helps and node.call.function == "@in" and comparisons.selected_claim(node.call.args[1]) == "scopes":
        yield from filter(_SCOPE.fullmatch, [node.call.args[0].constant.string_value])
    for child in comparisons.children(node):
        yield from _tested(child, helps != (node.call.function == "!_"))


def sufficient(missing: Sequence[str], allows: Callable[[Sequence[str]], bool]) -> tuple[str, ...]:
    """Return missing scopes with which a refused request is allowed, none of them needless; () if they do not help."""
    if single := next((scope for scope in missing if allows([scope])), ""):
        return (single,)
    if len(missing) < 2 or not allows(missing):
        return ()
    needed = missing
    for scope in missing:
        if allows(others := [other for other in needed if other != scope]):
            needed = others
    return tuple(needed)
