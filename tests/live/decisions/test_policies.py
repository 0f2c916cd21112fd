"""A scoring policy is changed, mistyped and mended with kubectl while gangs start, across a leader change."""

import asyncio
import json

import pytest

from scheduler.controller.documents.kinds import scoring
from scheduler.core.model import names
from tests.live import sites, teams, work
from tests.testbed.machine import process

NAME = "tuned"
PATH = scoring.KIND.resource.path(NAME)


async def apply(team: teams.Team, pods: dict) -> None:
    spec = {"appliesTo": {"tenants": [team.name]}, "pods": pods}
    item = {"apiVersion": names.API_VERSION, "kind": "ScoringPolicy", "metadata": {"name": NAME}, "spec": spec}
    await asyncio.to_thread(team.site.home.kubectl, "apply", "-f", "-", stdin=json.dumps(item))


async def nodes_of_three(team: teams.Team) -> int:
    """Return on how many nodes three standalone pods start."""
    await team.create(work.pod(f"pod-{number}", "one") for number in range(3))
    nodes = {pod["spec"]["nodeName"] for pod in (await team.bound(3)).values()}
    await team.empty()
    return len(nodes)


async def test_a_policy_is_changed_mistyped_and_mended(site: sites.Site, team: teams.Team) -> None:
    typo = {"weights": {"bandwith": 800}}
    try:
        await apply(team, {"rule": "least-allocated"})
        assert (await team.verdict(PATH))["status"] == "True"
        assert await nodes_of_three(team) == 3
        with pytest.raises(process.Failed, match=r"ScoringPolicy tuned, field spec\.pods: .* no weight bandwith; it"):
            await apply(team, typo)

        site.stop_muster()  # no webhook answers, so the typo is stored
        try:
            await apply(team, typo)
        finally:
            site.start_muster()
        refused = await team.verdict(PATH)
        assert refused["status"] == "False" and refused["message"].endswith("Generation 1 stays in effect.")
        assert await nodes_of_three(team) == 3

        await team.create(work.gang("train", 2))
        await apply(team, {"rule": "most-allocated"})
        assert (await team.phase("gang-train", "Running"))["status"]["policy"] == NAME
        assert (await team.verdict(PATH))["status"] == "True"
        await team.empty()
        assert await nodes_of_three(team) == 1
    finally:
        site.home.kubectl("delete", "scoringpolicy", NAME, "--ignore-not-found")
