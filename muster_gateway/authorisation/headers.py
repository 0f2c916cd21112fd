"""The headers that route or identify a request. Muster removes the client's, and sets its own."""

import functools
from collections.abc import Collection, Iterator, Mapping

from muster_gateway.authorisation.decisions import Decision
from muster_gateway.endpoints import envoy_configs
from muster_gateway.principals import api_keys, key_sets

STEERING, ALSO_STEERING = envoy_configs.STEERING, (envoy_configs.PICKER_TEST_HEADER, *envoy_configs.POD_HEADERS)
"""Prefixes and names of the headers that no client may set. Muster removes them even if Envoy does not."""

DECISION, ENDPOINTS = envoy_configs.DECISION_HEADER, envoy_configs.ENDPOINTS_HEADER
LENGTH = envoy_configs.LENGTH_HEADER
TENANT, PRINCIPAL, POOL = "x-muster-tenant", "x-muster-principal", "x-muster-pool"
PRIORITY = "x-muster-priority"
"""Of the rule, for servers and filters that order requests. Endpoint pickers know priorities by the objective alone."""

KEYS = ("x-api-key", "api-key", "x-goog-api-key")
"""Where the clients of Anthropic, Azure OpenAI and Google send their key."""

PROOF = "dpop"
CHALLENGES = {"bearer": 'Bearer realm="muster-gateway"', "dpop": f'DPoP algs="{" ".join(sorted(key_sets.VERIFIERS))}"'}
"""By scheme. Without a parameter, a scheme is no challenge (RFC 6750, 3)."""

HEADERS_TO_REMOVE = "x-envoy-auth-headers-to-remove"
"""Of an answer over HTTP: what Envoy takes from the client's headers, by their names."""

TRACEPARENT = "x-muster-traceparent"
"""Of an answer over HTTP: the trace of the decision, which Envoy's access log brings back."""

FAIRNESS = ("x-llm-d-inference-fairness-id", "x-gateway-inference-fairness-id")
OBJECTIVE = ("x-llm-d-inference-objective", "x-gateway-inference-objective")
"""The picker's present name of the header, and its former one."""


def authorization(sent: Mapping[str, str]) -> str:
    """Return the header ``authorization``, or else an API key or a JWT from another header as a bearer token."""
    if own := sent.get("authorization"):
        return own
    keys = (sent[name] for name in KEYS if name in sent)
    return next((f"Bearer {key}" for key in keys if api_keys.is_meant(key) or key.startswith("eyJ")), "")


def request_id(sent: Mapping[str, str], route: Mapping[str, str]) -> str:
    """Return the gateway's own ID of a request, "" on a route where the client may have written the header."""
    return sent.get(envoy_configs.REQUEST_HEADER, "") if envoy_configs.is_extended(route) else ""


def given(decision: Decision) -> Iterator[tuple[str, str]]:
    """Yield the headers that go on to the server with an allowed request."""
    yield DECISION, decision.id
    if decision.principal.id:
        yield PRINCIPAL, _plain(decision.principal.id)
    if decision.tenant:
        yield TENANT, decision.tenant
        yield from ((name, decision.tenant) for name in FAIRNESS)
    if decision.pool:
        yield POOL, decision.pool
    if decision.priority:
        yield PRIORITY, str(decision.priority)
    if decision.objective:
        yield from ((name, decision.objective) for name in OBJECTIVE)
    if decision.endpoints:
        yield ENDPOINTS, decision.endpoints
    if decision.known:
        yield envoy_configs.KNOWN_HEADER, decision.known


def removed(sent: Collection[str], decision: Decision, ours: Collection[str]) -> Iterator[str]:
    """Yield the names of the client's headers that must not go on; `ours` replace those of their names.

    A credential that was made out for us would let the server act in the client's name.
    """
    for name in sent:
        if (name.startswith(STEERING) or name in ALSO_STEERING or name in KEYS) and name not in ours:
            yield name
    if decision.principal.has_token:
        yield "authorization"
        if PROOF in sent:
            yield PROOF


def refused(decision: Decision) -> Mapping[str, str]:
    """Return the headers of an answer that refuses."""
    headers = {"content-type": "application/json", "cache-control": "no-store", DECISION: decision.id}
    if decision.retry_after_s:
        headers["retry-after"] = str(min(int(decision.retry_after_s) + 1, 86_400))
    if decision.challenges:
        headers["www-authenticate"] = decision.challenges
    return headers


def challenges(authorization: str = "", error: str = "") -> str:
    """Return the header ``www-authenticate``.

    Parameters
    ----------
    authorization : str
        What the client sent: the error belongs to its scheme.
    error : str
        Code of RFC 6750 or RFC 9449; "" for a client that has shown no token.
    """
    used = "dpop" if authorization[:5].lower() == "dpop " else "bearer"
    return ", ".join(challenge(scheme, error if scheme == used else "") for scheme in CHALLENGES)


def challenge(scheme: str, error: str = "") -> str:
    """Return the part for one scheme."""
    return f'{CHALLENGES[scheme]}, error="{error}"' if error else CHALLENGES[scheme]


@functools.lru_cache(10_000)
def _plain(text: str) -> str:
    """Return a text as a header may hold it; subjects of users can hold anything."""
    return "".join(sign if " " < sign <= "~" else "?" for sign in text)
