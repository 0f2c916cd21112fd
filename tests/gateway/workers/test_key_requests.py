"""A provider's new key counts from the first token on, and made-up key IDs cause few fetches."""

import asyncio
import functools
import json
import time

from muster_gateway.admission import webhooks
from muster_gateway.policies.gateway_requests import GatewayRequest
from muster_gateway.principals import outside_texts, trust_sources
from muster_gateway.principals.possession import used_tokens
from muster_gateway.principals.principals import Credentials
from muster_gateway.workers import key_requests, published_knowledge
from tests import patience
from tests.gateway.authorisation import setups
from tests.gateway.principals import authorities

POLICY = """
apiVersion: muster.dev/v1alpha1
kind: GatewayPolicy
metadata: {name: agents}
spec:
  trust: {issuers: [{issuer: "https://login.example.org", kind: User, keys: {file: keys.json}}]}
  rules: [{name: all, when: principal.id != ""}]
"""


async def test_an_unknown_key_id_causes_one_fetch(tmp_path, monkeypatch) -> None:
    people, new = authorities.Issuer("https://login.example.org"), authorities.Signer(key_id="new")
    keys, fetches = [people.signer.published()], []

    async def read(source, outside):
        fetches.append(source)
        return json.dumps({"keys": keys}).encode(), 3600.0

    async def status(signer) -> int:
        token = signer.sign(people.user() | authorities.times(time.time()))
        request = GatewayRequest(credentials=Credentials(authorization=f"Bearer {token}"))
        return (await decider.decide(request, time.time())).status

    monkeypatch.setattr(outside_texts, "read", read)
    monkeypatch.setattr(outside_texts, "REQUESTED_S", 600.0)
    monkeypatch.setattr(key_requests, "WAIT_S", patience.patient(5))
    decider, endings = (
        setups.decider(tmp_path, POLICY),
        published_knowledge.Revocations(used_tokens.UsedTokens(tmp_path / "used")),
    )
    known = decider.knowledge
    published = published_knowledge.PublishedKnowledge(webhooks.Webhooks(decider.journal.append), endings, known)
    decider.hold, take = key_requests.KeyRequests(tmp_path, known).hold, functools.partial(key_requests.take, tmp_path)
    trust = known.policy.document.spec.trust
    keeper = asyncio.create_task(trust_sources.follow(trust, None, published.listeners()["trust"], is_requested=take))
    try:
        await patience.until(lambda: published.keys_until)
        keys.append(new.published())
        assert await asyncio.gather(*(status(new) for _ in range(5))) == [200] * 5
        monkeypatch.setattr(key_requests, "WAIT_S", 0.3)
        decider.hold = key_requests.KeyRequests(tmp_path, known).hold  # another worker
        assert [await status(authorities.Signer(key_id=name)) for name in "abc"] == [401] * 3
        assert (len(fetches), len(decider.journal.kept)) == (2, 8)
    finally:
        keeper.cancel()
        await asyncio.gather(keeper, return_exceptions=True)
