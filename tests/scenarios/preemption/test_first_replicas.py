"""A reclaim takes no service down while the quota could hold one replica of each."""

import pytest

from tests.scenarios.preemption import team_sites

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("restarts", [pytest.param(False, marks=pytest.mark.long), True])
def test_a_younger_model_keeps_a_replica(restarts):
    async def play(teams):
        await teams.service("llama", "ml", 3, 8)
        await teams.service("embed", "ml", 2, 8)
        if restarts:
            await teams.cluster.restart()
        await teams.job("train", "train", 2)
        await teams.site.wait(team_sites.SETTLE_S)
        assert teams.running("llama", "embed", "train") == [2, 1, 2]

    team_sites.run(play, nodes=5, ml=24, train=16)
