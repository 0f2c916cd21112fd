"""A worker's knowledge, before its keeper has published anything."""

from muster_gateway.admission import webhooks
from muster_gateway.principals.possession import used_tokens
from muster_gateway.workers import published_knowledge
from tests.gateway.authorisation import setups


def published(folder) -> published_knowledge.PublishedKnowledge:
    endings = published_knowledge.Revocations(used_tokens.UsedTokens(folder / "used"))
    return published_knowledge.PublishedKnowledge(webhooks.Webhooks(setups.Records().append), endings)
