"""ScoringPolicies in a town, and what they do to pods."""

import asyncio
import copy

from tests.support import scenarios, towns

POLICIES = "scoringpolicies.muster.dev"
SPREAD = {"pods": {"rule": "least-allocated"}}
TYPO = {"pods": {"weights": {"bandwith": 800}}}


async def apply(town: towns.Town, name: str, spec: dict) -> None:
    """Create or replace a policy, past the webhook."""
    before = town.store.get(POLICIES, "", name)
    if before is None:
        town.create(POLICIES, {"metadata": {"name": name}, "spec": spec})
    else:
        town.server.objects.replace(town.target(POLICIES, name), copy.deepcopy(before) | {"spec": spec}, "town")
    await asyncio.sleep(2)


def accepted(town: towns.Town, name: str) -> tuple[str, str]:
    [condition] = town.store.get(POLICIES, "", name)["status"]["conditions"]
    return condition["status"], condition["message"]


async def nodes_of_three(town: towns.Town, tenant: str = "") -> int:
    """Return on how many nodes three standalone pods of one GPU start; they are deleted afterwards."""
    await asyncio.sleep(2)
    names = [f"pod{len(town.gangs) + number}" for number in range(3)]
    for name in names:
        town.submit(towns.Gang(name, "bare", 1, 1, tenant=tenant))
    await asyncio.sleep(5)
    nodes = {node for name in names for node in scenarios.nodes_of(town, name)}
    assert "" not in nodes
    for pod in (pod for name in names for pod in town.pods(name)):
        town.delete("pods", pod["metadata"]["name"], grace_s=0)
    await asyncio.sleep(3)
    return len(nodes)
