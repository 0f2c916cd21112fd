"""Compiles a GatewayPolicy's rules, and evaluates them for a request."""

import hashlib
import re
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from muster_gateway.policies import expressions, policy_documents, pool_access, scopes, tenants
from muster_gateway.policies.gateway_requests import GatewayRequest
from muster_gateway.principals.principals import Principal
from scheduler.common import document

REMEMBERED = 10_000
"""Requests whose rule is kept."""

QUOTE = "put the whole expression in single quotes"

NO_RULE = policy_documents.Rule(name="none", when="true", effect="deny", reason="no rule of the policy allows it")
AMBIGUOUS = policy_documents.Rule(name="ambiguous", when="true", effect="deny")

FOREIGN_POOL = "(pool)"
"""Stands for the rule where the rules allow a request, but its pool is another tenant's."""

NO_CALLER = NO_RULE.model_copy(update={"name": FOREIGN_POOL})


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of the rules for a request, before limits and approvals are checked.

    Attributes
    ----------
    reason : str
        Why it is denied, "" where it is allowed.
    is_about_principal : bool
        Whether somebody else may get another answer.
    missing_scopes : tuple of str
        With these further scopes, the same user would be allowed.
    """

    rule: policy_documents.Rule
    tenant: str
    reason: str = ""
    is_about_principal: bool = False
    missing_scopes: tuple[str, ...] = ()


@dataclass(slots=True, eq=False)
class CompiledPolicy:
    """A GatewayPolicy with its rules compiled.

    Attributes
    ----------
    digest : str
        Of the document's text; audit records name it.
    reads_body : bool
        Whether the body is needed: for the pool, the model or the tool, or to show it to an approver.
    wanted_scopes : tuple of str
        Those that any rule wants.
    """

    document: policy_documents.GatewayPolicy
    text: str
    digest: str
    rules: Sequence[tuple[policy_documents.Rule, expressions.Expression]]
    tenants: tenants.Tenants
    reads_body: bool
    _verdicts: dict[tuple[object, ...], Verdict] = field(default_factory=dict)
    wanted_scopes: tuple[str, ...] = field(init=False)
    pools: pool_access.PoolAccess = field(init=False)

    def __post_init__(self) -> None:
        self.pools = pool_access.PoolAccess.new(self.document.spec.pools)
        self.wanted_scopes = tuple(dict.fromkeys(scope for each in self.rules for scope in scopes.wanted(*each)))

    def login(self) -> tuple[tuple[str, ...], tuple[str, ...]]:
        """Return the issuers at which users log in, and the scopes to request at first."""
        issuers = [each for each in self.document.spec.trust.issuers if each.kind == "User"]
        declared = tuple(dict.fromkeys(scope for each in issuers for scope in each.scopes))
        return tuple(each.issuer for each in issuers), (declared or self.wanted_scopes) if issuers else ()

    def verdict(self, principal: Principal, request: GatewayRequest) -> Verdict:
        """Return what the first rule says whose expression is true.

        Rules read nothing but principal and request, so an answer holds for all equal ones.
        """
        what = (request.method, request.host, request.path, request.pool, request.model, request.tool, request.action)
        key = (principal, *what, request.ambiguous, request.unread, request.is_whole, *sorted(request.context.items()))
        known = self._verdicts.get(key)
        if known is None:
            if len(self._verdicts) >= REMEMBERED:
                self._verdicts.clear()
            known = self._verdicts[key] = self._with_missing_scopes(principal, request)
        return known

    def _with_missing_scopes(self, principal: Principal, request: GatewayRequest) -> Verdict:
        verdict = self._judged(principal, request)
        if not verdict.reason or principal.evidence != "user-token":  # nobody else can request a scope
            return verdict
        granted_scopes = scopes.granted_scopes(principal)

        def allows(further: Sequence[str]) -> bool:
            claims = {**principal.claims, "scopes": [*granted_scopes, *further]}
            return not self._judged(replace(principal, claims=claims), request).reason

        missing = [scope for scope in self.wanted_scopes if scope not in granted_scopes]
        return replace(verdict, missing_scopes=scopes.sufficient(missing, allows))

    def _judged(self, principal: Principal, request: GatewayRequest) -> Verdict:
        tenant = self.tenants.of(principal)
        if request.ambiguous:
            return Verdict(AMBIGUOUS, tenant, request.ambiguous)
        facts = expressions.facts(principal, tenant, request)
        for rule, expression in self.rules:
            try:
                holds = expression.holds(facts)
            except expressions.ExpressionError as error:
                if request.unread and expression.reads_body:
                    return _unread(rule, tenant, request)
                # Going on to the next rule could allow what this one denies.
                return Verdict(rule, tenant, f"the rule can't be evaluated for this request: {error}")
            if holds:
                if request.unread and rule.approval is not None and not request.is_whole:  # the approver sees the body
                    return _unread(rule, tenant, request)
                denied = rule.effect == "deny"
                if not denied and (
                    missing := [scope for scope in rule.scopes if scope not in scopes.granted_scopes(principal)]
                ):
                    reason = rule.reason or f"this needs the scope {' and '.join(missing)}"
                    return Verdict(rule, tenant, reason, is_about_principal=True)
                if not (denied or self.pools.admits(request.pool, tenant)):
                    reason = f"tenant {tenant or 'none'} is not among the callers of the pool of this request"
                    return Verdict(NO_CALLER, tenant, reason, is_about_principal=True)
                reason = (rule.reason or "the rule denies it") if denied else ""
                return Verdict(rule, tenant, reason, expression.reads_principal)
        return Verdict(NO_RULE, tenant, NO_RULE.reason, is_about_principal=True)


def _unread(rule: policy_documents.Rule, tenant: str, request: GatewayRequest) -> Verdict:
    return Verdict(AMBIGUOUS, tenant, f"rule {rule.name} can't be evaluated: {request.unread}")


def load(file: str, text: str) -> CompiledPolicy:
    """Read and compile a policy; `file` is its name in messages.

    Raises
    ------
    PolicyError
    """
    try:
        source = document.parse(file, text, policy_documents.PolicyError)
        policy = policy_documents.checked(source)
    except policy_documents.PolicyError as error:
        line = "".join(text.splitlines()[error.line - 1 : error.line])
        # Only errors of YAML itself name no field.
        in_condition = error.field.endswith(".when") if error.field else re.search(r"\bwhen: ", line)
        if in_condition:
            error.remedy = error.remedy or (QUOTE if re.search(r"\bwhen:", line) else "")
        raise
    rules = []
    for row, rule in enumerate(policy.spec.rules):
        try:
            rules.append((rule, expressions.Expression(rule.when)))
        except expressions.ExpressionError as error:
            names = ", ".join((expressions.TENANT, *expressions.PRINCIPAL, *expressions.REQUEST))
            raise source.fault(("spec", "rules", row, "when"), str(error), rule.when, f"rules read {names}") from None
    reads_body = any(expression.reads_body or rule.approval for rule, expression in rules)
    reads_body = reads_body or any(pool.models for pool in policy.spec.pools)
    digest = hashlib.sha256(text.encode()).hexdigest()
    return CompiledPolicy(policy, text, digest, rules, tenants.Tenants.new(policy.spec.tenants), reads_body)


def read(path: Path) -> CompiledPolicy:
    """Read and compile the policy of a file.

    Raises
    ------
    PolicyError
    """
    return load(str(path), document.read_text(path, policy_documents.PolicyError))
