"""Finds rules that decide no request, because they match none or because earlier rules match all of theirs.

An expression is expanded into cases, each a set of conditions that all hold. A part that is not a comparison with literal
text is known only to equal itself. So some unreachable rules are missed, but a reachable one is never reported.
"""

import itertools
import math
from collections.abc import Hashable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from muster_gateway.policies import comparisons, expressions
from muster_gateway.policies.compiled_policies import CompiledPolicy
from muster_gateway.protocols.cel import cel_pb2

MOST_CASES = 64
"""A conjunction with more cases is not expanded."""


class _Condition(NamedTuple):
    """`test` is a key of `comparisons.TESTS`, or "" if `subject` is a whole expression."""

    subject: Hashable
    holds: bool
    text: str = ""
    test: str = "equals"

    def negated(self) -> _Condition:
        return _Condition(self.subject, not self.holds, self.text, self.test)


type _Case = tuple[_Condition, ...]

_NO_BODY_HAS: tuple[_Case, ...] = (
    (_Condition("request.model", False), _Condition("request.action", False, "infer")),
    (_Condition("request.tool", False), _Condition("request.action", False, "call-tool")),
    (_Condition("request.tool", True), _Condition("request.action", True, "call-tool")),
)


@dataclass(slots=True, eq=False)
class EarlierRules:
    """The rules of a policy that were added so far."""

    policy: CompiledPolicy
    _cases: list[tuple[str, _Case]] = field(default_factory=list)

    def add(self, name: str, expression: expressions.Expression) -> list[str] | None:
        """Add the next rule. Return None if a request may reach it, or else the rules that decide first, if any."""
        cases = _cases(expression.tree(), True)
        deciding = list(itertools.takewhile(lambda rule: rule is not None, map(self._decider, cases)))
        self._cases += [(name, case) for case in cases]
        return sorted({rule for rule in deciding if rule}) if len(deciding) == len(cases) else None

    def _decider(self, case: _Case) -> str | None:
        """Return the rule after which no request of a case is left; "" if it has no requests, None if some are left."""
        if any(_implies(one, other.negated()) for one, other in itertools.permutations(case, 2)):
            return ""
        known, excluded = list(case), set[_Condition]()
        for name, other in itertools.chain((("", each) for each in self._impossible(case)), self._cases):
            undecided = [each for each in other if each not in excluded and not _follows(known, each)]
            if not undecided:
                return name
            if len(undecided) == 1:  # the requests that are left fail this condition
                left = undecided[0].negated()
                if left.holds or not name:
                    known.append(left)
                else:  # there may be one for each rule, too many to compare with each other
                    excluded.add(left)
        return None

    def _impossible(self, case: _Case) -> Iterator[_Case]:
        """Yield the cases that no request has, as far as they bear on this one."""
        if not self.policy.document.spec.trust.gateways:  # AuthZEN's callers can combine any model, tool and action
            yield from _NO_BODY_HAS
        for each in case:
            is_identity = each == _Condition("principal.id", True, each.text)
            if is_identity and (tenant := self.policy.tenants.tenant(each.text)):
                yield each, _Condition(expressions.TENANT, False, tenant)


def _follows(known: Iterable[_Condition], condition: _Condition) -> bool:
    return any(_implies(each, condition) for each in known if each.subject == condition.subject)


def _implies(one: _Condition, other: _Condition) -> bool:
    if one.subject != other.subject or not (one.test and other.test):
        return one == other
    if not one.holds:
        return not other.holds and _implies(other.negated(), one.negated())
    passes = comparisons.TESTS[other.test](one.text, other.text)
    if one.test == "equals":
        return passes == other.holds
    if other.holds:
        return passes and other.test in (one.test, "contains")
    can_exclude = other.test == "equals" or (other.test == one.test != "contains" and not passes)
    return can_exclude and not comparisons.TESTS[one.test](other.text, one.text)


def _cases(node: cel_pb2.Expr, holds: bool) -> list[_Case]:
    """Return the cases in which an expression is true, or false."""
    function, arguments = node.call.function, node.call.args
    if node.constant.HasField("bool_value"):
        return [()] if node.constant.bool_value == holds else []
    if function == "!_":
        return _cases(arguments[0], not holds)
    whole: list[_Case] = [(_Condition(_form(node), holds, test=""),)]
    if function in ("_&&_", "_||_"):
        parts = [_cases(argument, holds) for argument in arguments]
    else:
        found = list(comparisons.of(node))
        if not found or (function == "@in" and len(found) < len(arguments[1].list.elements)):
            return whole
        parts = [[(_Condition(each.name, holds != (function == "_!=_"), each.text, each.test),)] for each in found]
    if holds != (function == "_&&_"):
        return [case for part in parts for case in part]
    if math.prod(map(len, parts)) > MOST_CASES:
        return whole
    return [tuple(dict.fromkeys(itertools.chain(*chosen))) for chosen in itertools.product(*parts)]


def _form(node: cel_pb2.Expr) -> Hashable:
    """Return a value that is equal for equal expressions. The nodes themselves differ in their ids."""
    kind = node.WhichOneof("kind")
    literal = (node.constant if kind else node).SerializeToString()
    own = kind, literal, node.ident.name, node.select.field, node.select.test_only, node.call.function
    return own, tuple(map(_form, comparisons.children(node)))
