"""What a worker has to know before it takes requests."""

import orjson
import pytest

from muster_gateway.principals.principals import UnknownPrincipal
from tests.gateway.authorisation import setups
from tests.gateway.principals import authorities
from tests.gateway.principals import setups as people
from tests.gateway.workers.knowledge import published


def test_a_token_ends_with_its_key_though_it_was_verified_before(tmp_path) -> None:
    """The key is withdrawn, or replaced under the same name."""
    worker, domain, account = published(tmp_path), people.HOME, people.CLUSTER
    trust = orjson.dumps(people.TRUST.model_dump(mode="json", by_alias=True, exclude_defaults=True)).decode()
    text = setups.POLICY.replace('{gateways: ["spiffe://example.org/gateway"]}', trust)
    worker.listeners()["policy"]({"file": "policy.yaml", "text": text})
    tokens = [people.bearer(domain.signer.sign(domain.svid())), people.bearer(account.signer.sign(account.account()))]
    other = authorities.Signer(key_id=domain.signer.key_id).published("jwt-svid")
    for keys, reason in (([], "unknown-key"), ([other], "bad-signature")):
        worker.listeners()["trust"](people.STATE)
        assert all(worker.known.authenticate(token, authorities.NOW).id for token in tokens for _ in range(2))
        withdrawn = {"keys": keys, "until": float("inf")}
        state = {"trustDomains": {domain.name: withdrawn}, "issuers": {account.name: withdrawn | {"keys": []}}}
        worker.listeners()["trust"](state)
        for token, expected in zip(tokens, (reason, "unknown-key"), strict=True):
            with pytest.raises(UnknownPrincipal) as raised:
                worker.known.authenticate(token, authorities.NOW)
            assert raised.value.reason == expected


TRUSTING = "{issuers: [{issuer: a, kind: User, keys: {file: keys}}]}"


def test_a_worker_is_settled_once_it_knows_endpoints_and_the_keys_that_it_needs(tmp_path) -> None:
    for trust, needs_keys in (("{}", False), (TRUSTING, True)):
        worker = published(tmp_path)
        listeners = worker.listeners()
        text = setups.POLICY.replace('{gateways: ["spiffe://example.org/gateway"]}', trust)
        listeners["policy"]({"file": "policy.yaml", "text": text})
        assert not worker.is_settled
        listeners["endpoints"]({"pools": {}})
        assert worker.is_settled is not needs_keys
        listeners["trust"]({"issuers": {}, "trustDomains": {}})
        assert worker.is_settled
