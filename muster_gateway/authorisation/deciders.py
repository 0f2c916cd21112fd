"""Decides requests: identity, rules, approval, budget, rate, endpoints, and the record that has to be kept before the answer."""

import asyncio
import contextlib
import dataclasses
import secrets
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Protocol

from muster_gateway.authorisation import bodies, client_requests, headers
from muster_gateway.authorisation.decisions import Cause, Decision, Outcome
from muster_gateway.authorisation.knowledge import Knowledge
from muster_gateway.costs import open_requests, token_counts
from muster_gateway.endpoints import envoy_configs, hints
from muster_gateway.policies import (
    approval_uses,
    approvals,
    mcp_calls,
    policy_documents,
    rate_limits,
    request_details,
    scopes,
)
from muster_gateway.policies.compiled_policies import AMBIGUOUS, FOREIGN_POOL, CompiledPolicy, Verdict
from muster_gateway.policies.gateway_requests import GatewayRequest
from muster_gateway.principals import api_keys, authentications
from muster_gateway.principals.principals import ANONYMOUS, Credentials, Principal, UnknownPrincipal

READING = ("GET", "HEAD", "OPTIONS")

ASK_AGAIN_S = 30.0
"""For those who wait for a person."""

LONGEST_NAME = 2048
"""Characters that the log keeps of a name which no rule has read."""

AWAY = "the API server is unreachable"

UNPATCHED = "the gateway lacks Muster's filters; check that its EnvoyPatchPolicy is Programmed"


type Answer = Callable[[Decision], None]


class Journal(Protocol):
    """Stores audit records durably."""

    def write(self, record: Mapping[str, Any], written: Callable[[OSError | None], None]) -> None:
        """Call `written` when the record is on disk, or with the error for which it is not."""

    async def append(self, record: Mapping[str, Any]) -> None:
        """Return when the record is on disk.

        Raises
        ------
        OSError
        """


@dataclass(slots=True, eq=False)
class Decider:
    """Decides the requests of one worker, and answers each only after its audit record is written.

    Attributes
    ----------
    rates : RateTable
        Requests by rule.
    uses : Uses
        Of approvals.
    ask : callable
        Called with what a person has to agree to.
    replicas : int
        Of this program; each gives out its part of a rate.
    decided : callable
        Called with hook, decision and seconds, once the decision is on record.
    hold : callable
        Holds a request while an unknown key is fetched; see `KeyRequests.hold`.
    """

    knowledge: Knowledge
    journal: Journal
    rates: rate_limits.RateTable
    uses: approval_uses.Uses
    ask: Callable[[Decision, GatewayRequest, policy_documents.Approval, float], None]
    replicas: int = 1
    decided: Callable[[str, Decision, float], None] = lambda hook, decision, seconds: None
    hold: Callable[[str, Callable[[], None]], bool] = lambda owner, again: False

    async def decide(
        self, request: GatewayRequest, now: float, hook: str = "authorisation", asserted: Principal | None = None
    ) -> Decision:
        """Decide a request, and return when the decision is on record; the parameters are those of `begin`."""
        answered: asyncio.Future[Decision] = asyncio.get_running_loop().create_future()

        def answer(decision: Decision) -> None:
            if not answered.done():  # who waited has given up
                answered.set_result(decision)

        self.begin(request, now, answer, hook, asserted)
        return await answered

    def begin(
        self,
        request: GatewayRequest,
        now: float,
        answer: Answer,
        hook: str = "authorisation",
        asserted: Principal | None = None,
    ) -> None:
        """Decide a request, and call `answer` when the decision is on record.

        Parameters
        ----------
        asserted : Principal, optional
            The principal that a trusted gateway has recognised already; the request's credentials are not looked at.
        """
        began = time.perf_counter()
        policy = self.knowledge.policy
        if policy is None:
            unread = Decision(secrets.token_hex(16), "unavailable", reason="no policy was read yet", retry_after_s=1.0)
            self.decided(hook, unread, time.perf_counter() - began)
            answer(unread)
            return
        request = policy.pools.resolved(request, envoy_configs.is_guarded(request.context))
        decision = self._decided(policy, request, now, asserted)
        if decision.key_owner and self.hold(decision.key_owner, lambda: self.begin(request, time.time(), answer, hook)):
            return
        is_charged = decision.outcome == "allowed"
        if decision.outcome in ("unauthenticated", "denied"):
            issuers, first_scopes = policy.login()
            decision = dataclasses.replace(decision, login=issuers, login_scopes=first_scopes)

        def record(decision: Decision) -> None:
            def written(error: OSError | None) -> None:
                final = decision if error is None else _unlogged(decision, request, policy, error)
                if is_charged and final.is_retriable:
                    self._refund(policy, decision, request, now)
                if final.outcome == "allowed" and hook == "authorisation":  # only these are reported
                    self._add_receipt(final)
                self.decided(hook, final, time.perf_counter() - began)
                answer(final)

            seconds = round(time.perf_counter() - began, 6)
            self.journal.write(_record(decision, request, policy, hook, (now, seconds)), written)

        if decision.ticket and decision.outcome == "allowed":
            approval = self.knowledge.approvals.answers[decision.ticket]
            take = self.uses.resume if mcp_calls.is_later_round(request.content) else self.uses.take
            take(decision.ticket, approval, lambda use: record(_used(decision, use)), request.credentials.request_id)
        else:
            record(decision)

    async def report_unconfirmed(self, refused: Decision, now: float) -> None:
        """Count and record that an allowed request may not go to the endpoint that the picker chose."""
        self.decided("endpoints", refused, 0.0)
        fields = {name: getattr(refused, name) for name in ("outcome", "tenant", "pool", "reason", "cause")}
        with contextlib.suppress(OSError):  # the request is refused in any case
            await self.journal.append({"time": now, "decision": refused.id, "hook": "endpoints", **fields})

    def paused(self, ticket: str) -> None:
        """Allow one more round of an approved call, whose server has requested input."""
        if approval := self.knowledge.approvals.answers.get(ticket):
            self.uses.pause(ticket, approval)

    def _add_receipt(self, allowed: Decision) -> None:
        """Sign a decision that nobody else has seen yet. A copy of it would cost more time than the signature."""
        metadata = {"decision": allowed.id, "tenant": allowed.tenant, "pool": allowed.pool, **allowed.accounting()}
        object.__setattr__(allowed, "receipt", self.knowledge.receipts.issue(metadata))

    def _decided(
        self, policy: CompiledPolicy, request: GatewayRequest, now: float, asserted: Principal | None
    ) -> Decision:
        number, known, degradation = secrets.token_hex(16), self.knowledge, policy.document.spec.degradation
        if envoy_configs.is_guarded(request.context) and not request.credentials.request_id:  # a patch sets the ID
            return Decision(number, "unavailable", pool=request.pool, reason=UNPATCHED, is_final=True)
        try:
            principal, unknown_key = (asserted, None) if asserted else self._identified(request.credentials, now)
        except UnknownPrincipal as error:
            return _unidentified(number, request, error)
        case = _Case(number, principal, policy.verdict(principal, request), request, now)
        if principal.pod_uid and known.age("pods", now) > degradation.api_server_s:
            return case.refused("unavailable", f"it is not known whether the token's pod still runs: {AWAY}", 1.0)
        if case.verdict.reason:
            if unknown_key and principal is ANONYMOUS and case.verdict.is_about_principal:
                return _unidentified(number, request, unknown_key)
            return case.forbidden()
        return self._limited(case, degradation)

    def _identified(self, credentials: Credentials, now: float) -> tuple[Principal, UnknownPrincipal | None]:
        """Return who asks, and the error of an unknown API key, which counts as none: OpenAI's clients always send one."""
        try:
            return self.knowledge.authenticate(credentials, now), None
        except UnknownPrincipal as error:
            if error.reason != api_keys.UNKNOWN:
                raise
            return self.knowledge.authenticate(dataclasses.replace(credentials, authorization=""), now), error

    def _limited(self, case: _Case, degradation: policy_documents.Degradation) -> Decision:
        """Return the decision about what the rules allow."""
        rule, known = case.verdict.rule, self.knowledge
        is_away = known.age("endpoints", case.now) > degradation.api_server_s
        if rule.approval is not None:
            if is_away:
                return case.refused("unavailable", f"approvals are not known: {AWAY}", 1.0)
            ticket = self._approved(case, rule.approval)
            if isinstance(ticket, Decision):
                return ticket
            case = dataclasses.replace(case, ticket=ticket)
        tenant = case.verdict.tenant
        until = known.over_budget.get(tenant, 0.0)
        if until > case.now and (tenant not in known.only_tokens or client_requests.may_use_tokens(case.request)):
            return case.refused("limited", f"the budget of tenant {tenant} is used up", until - case.now)
        if (until := known.over_rate.get(tenant, 0.0)) > case.now and client_requests.may_use_tokens(case.request):
            return case.refused("limited", f"tenant {tenant} is over its tokens per minute", until - case.now)
        decision = self._routed(case, is_away) if case.request.pool else case.allowed()
        if decision.outcome == "allowed" and rule.rate is not None and (wait := self._wait(case, decision, rule.rate)):
            return case.refused("limited", f"over {rule.rate.requests:g} requests in {rule.rate.per_s:g} s", wait)
        return decision

    def _routed(self, case: _Case, is_away: bool) -> Decision:
        """Return the decision about a request to a pool, with a hint where endpoints have to be left out."""
        request, pool, tenant = case.request, case.request.pool, case.verdict.tenant
        if self.knowledge.hint is None or is_away:
            return case.refused("unavailable", f"the endpoints are not known: {AWAY}", 1.0)
        choice = self.knowledge.hint(pool, tenant)
        if not choice.endpoints and choice.owner not in ("", tenant):
            denied = case.refused("denied", "the pool of this request belongs to another tenant")
            return dataclasses.replace(denied, rule=FOREIGN_POOL, cause="other-tenants")
        # Without a hint, a request can reach a pod that starts later. That pod has to be the caller's, or be confirmed.
        if choice.known and envoy_configs.is_extended(request.context):
            return case.allowed(known=choice.known)
        if choice.known and not choice.may_be_divided:  # other gateways confirm no pod, so they also get the hint
            return case.allowed(choice.header or "", choice.known)
        if not choice.endpoints:
            return case.unserved(*_lack(choice, pool, tenant), retry_after_s=1.0)
        if envoy_configs.is_guarded(request.context):
            return dataclasses.replace(case.allowed(), subset=choice.endpoints)
        if choice.header is None and request.context.get("hint") == "header":
            reason = f"the endpoints of pool {pool} do not fit into a header; configure the hint by ext_proc"
            return case.unserved("long-hint", reason)
        return case.allowed(choice.header or "")

    def _approved(self, case: _Case, approval: policy_documents.Approval) -> Decision | str:
        """Return the ticket that a person has approved, or else the refusal."""
        request, answers = case.request, self.knowledge.approvals
        ignored = [*approval.ignore_headers, *headers.KEYS, *(["authorization"] if case.principal.has_token else [])]
        is_short = len(request.content) <= 4 * request_details.LONGEST  # or it is not worth parsing
        details = request_details.of(request, ignored) if is_short else {}
        if not is_short or not request_details.can_be_shown(request, details):
            reason = (
                f"this needs a person's approval, but is longer than the {request_details.LONGEST} characters that "
                "can be shown"
            )
            return dataclasses.replace(case.refused("denied", reason), is_too_large=True)
        name = answers.name(approvals.ticket(case.principal, case.verdict.rule.name, request, details), case.now)
        state = answers.state(name, case.now)
        if state == "approved":
            return name
        if state == "denied":
            return case.refused("denied", f"{answers.answers[name].by} did not approve it", ticket=name)
        refused = case.refused("awaits-approval", "a person has to approve this", ASK_AGAIN_S, name)
        self.ask(dataclasses.replace(refused, details=details), request, approval, case.now)
        return refused

    def _wait(self, case: _Case, decision: Decision, rate: policy_documents.Rate) -> float:
        """Return the seconds until the rate allows the request."""
        return self.rates.take(*self._bucket(decision, rate), case.now, case.request.credentials.request_id)

    def _refund(self, policy: CompiledPolicy, decision: Decision, request: GatewayRequest, now: float) -> None:
        """Take a request off its rate, because the replica that gets the retry counts it."""
        rate = next((rule.rate for rule in policy.document.spec.rules if rule.name == decision.rule), None)
        if rate is not None:
            self.rates.refund(*self._bucket(decision, rate), now, request.credentials.request_id)

    def _bucket(self, decision: Decision, rate: policy_documents.Rate) -> tuple[str, rate_limits.Bucket]:
        """Return the key of a request's bucket, and this replica's part of the rate."""
        share = 1 / self.replicas
        size = (rate.burst or rate.requests) * share
        bucket = rate_limits.Bucket(size=max(1.0, size), per_s=rate.requests / rate.per_s * share)
        whose = {"principal": decision.principal.id, "tenant": decision.tenant, "rule": ""}[rate.each]
        return f"{decision.rule} {whose}", bucket


@dataclass(frozen=True, slots=True)
class _Case:
    """A request that the rules allow."""

    number: str
    principal: Principal
    verdict: Verdict
    request: GatewayRequest
    now: float
    ticket: str = ""

    def allowed(self, endpoints: str = "", known: str = "") -> Decision:
        rule, content_type = self.verdict.rule, self.request.headers.get("content-type", "")
        return Decision(
            self.number,
            "allowed",
            self.principal,
            self.verdict.tenant,
            self.request.pool,
            rule.name,
            priority=rule.priority,
            objective=rule.objective,
            ticket=self.ticket,
            endpoints=endpoints,
            known=known,
            slot=open_requests.slot(self.now),
            estimated_input=token_counts.input_with_media(self.request.content, content_type),
        )

    def forbidden(self) -> Decision:
        """Return what a rule denies; it has a challenge if a login or a scope would help."""
        refused = self.refused("denied", self.verdict.reason)
        if self.request.is_too_large and self.verdict.rule is AMBIGUOUS:
            refused = dataclasses.replace(refused, is_too_large=True)
        if self.principal is ANONYMOUS:
            return dataclasses.replace(refused, outcome="unauthenticated", challenges=headers.challenges())
        if not self.verdict.missing_scopes:
            return refused
        shown = self.request.credentials.authorization
        needed = (*scopes.granted_scopes(self.principal), *self.verdict.missing_scopes)
        return dataclasses.replace(refused, challenges=headers.challenges(shown, "insufficient_scope"), scopes=needed)

    def unserved(self, cause: Cause, reason: str, retry_after_s: float = 0.0) -> Decision:
        return dataclasses.replace(self.refused("unavailable", reason, retry_after_s), is_final=True, cause=cause)

    def refused(self, outcome: Outcome, reason: str, retry_after_s: float = 0.0, ticket: str = "") -> Decision:
        return Decision(
            self.number,
            outcome,
            self.principal,
            self.verdict.tenant,
            self.request.pool,
            self.verdict.rule.name,
            reason,
            retry_after_s=retry_after_s,
            ticket=ticket,
        )


def _lack(choice: hints.Choice, pool: str, tenant: str) -> tuple[Cause, str]:
    """Return why no endpoint of a pool may serve a tenant, as a word and as a sentence."""
    cause: Cause
    if choice.known:
        cause, why = "no-ready-pod", "no pod is ready; to let requests wait for one, set its `callers` in the policy"
    elif choice.faulty:
        cause, why = "faulty-gpus", "the GPUs of its pods are faulty"
    elif choice.foreign:
        cause, why = "other-tenants", "its pods belong to other tenants; to share them, set its `callers` in the policy"
    else:
        cause, why = "unknown-pool", "there is no such InferencePool"
    named = "the pool of this request" if cause == "other-tenants" else f"pool {pool}"  # The client reads this.
    return cause, f"{named} has no healthy endpoint for tenant {tenant or 'none'}: {why}"


def _unidentified(number: str, request: GatewayRequest, error: UnknownPrincipal) -> Decision:
    if error.reason in ("keys-away", authentications.UNKNOWN_GATEWAY):  # neither is the client's fault
        is_final = error.reason == authentications.UNKNOWN_GATEWAY
        return Decision(number, "unavailable", pool=request.pool, reason=str(error), is_final=is_final)
    challenges = headers.challenges(request.credentials.authorization, error.token_error)
    return Decision(
        number,
        "unauthenticated",
        pool=request.pool,
        key_owner=error.key_owner,
        reason=str(error),
        challenges=challenges,
    )


def _used(decision: Decision, use: approval_uses.Use) -> Decision:
    """Return what becomes of an approved action."""
    if use == "taken":
        return decision
    outcome: Outcome = "unavailable" if use == "unknown" else "denied"
    reason = {
        "used up": "the approval is used up",
        "not paused": "the gateway has not reported that the server of the approved call requested more input",
        "unknown": f"the uses of the approval are not known: {AWAY}",
    }[use]
    wait = 1.0 if use == "unknown" else 0.0
    return dataclasses.replace(decision, outcome=outcome, reason=reason, retry_after_s=wait, endpoints="", subset=())


def _unlogged(decision: Decision, request: GatewayRequest, policy: CompiledPolicy, error: OSError) -> Decision:
    """Return what the policy declares for a decision that can't be logged."""
    rule = policy.document.spec.degradation.log
    if rule == "allow" or (rule == "read-only" and request.method in READING):
        return decision
    reason = f"the decision can't be logged: {error.strerror or error}"
    return Decision(decision.id, "unavailable", decision.principal, decision.tenant, reason=reason)


def _record(
    decision: Decision, request: GatewayRequest, policy: CompiledPolicy, hook: str, took: tuple[float, float]
) -> dict[str, Any]:
    """Return what the log keeps: enough to decide again, nothing that is secret; `took` is when and for how long."""
    principal = decision.principal
    return {
        "time": took[0],
        "seconds": took[1],
        "decision": decision.id,
        "hook": hook,
        "outcome": decision.outcome,
        "rule": decision.rule,
        "reason": decision.reason,
        **({"cause": decision.cause} if decision.cause else {}),
        "policy": policy.digest,
        "tenant": decision.tenant,
        "ticket": decision.ticket,
        "traceparent": request.traceparent,
        **({"request_id": request.credentials.request_id} if request.credentials.request_id else {}),
        "principal": {
            "id": principal.id,
            "kind": principal.kind,
            "evidence": principal.evidence,
            "actors": principal.actors,
            "claims": principal.claims,
        },
        "request": {
            "method": request.method,
            "host": request.host,
            "path": request.path,
            "pool": request.pool,
            "model": request.model,
            "tool": request.tool,
            "action": request.action,
            "ambiguous": request.ambiguous,
            "unread": request.unread,
            "context": request.context,
            **({"is_whole": True} if request.unread and request.is_whole else {}),
            **({"is_later_round": True} if decision.ticket and mcp_calls.is_later_round(request.content) else {}),
            **_names(request, policy),
        },
    }


def _names(request: GatewayRequest, policy: CompiledPolicy) -> dict[str, str]:
    """Return the names in a body that an auditor needs and the rules did not."""
    names = {"action": request.action}
    if request.target and request.content and not policy.reads_body:
        body = bodies.handed_over(request.content, request.method, request.headers)
        names = {"action": body.action, "model": body.model, "tool": body.tool}
    if names["action"].startswith(("resources/", "prompts/")):
        names["resource"] = mcp_calls.resource(request.content)
    return {kind: name[:LONGEST_NAME] for kind, name in names.items() if name and not getattr(request, kind, "")}
