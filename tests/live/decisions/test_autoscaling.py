"""What autoscalers see of a gang that waits for nodes."""

import pytest

from scheduler.common.apiserver.json_objects import JsonDict
from tests.live import racks, teams, work


def is_unschedulable(pod: JsonDict) -> bool:
    """Return whether a pod is one that cluster-autoscaler and Karpenter make nodes for; gated ones are not."""
    conditions = pod.get("status", {}).get("conditions") or ()
    return any(
        condition["type"] == "PodScheduled" and condition.get("reason") == "Unschedulable" for condition in conditions
    )


async def test_a_gang_without_the_gate_is_unschedulable_until_a_node_comes(team: teams.Team) -> None:
    if not team.site.tainted:
        pytest.skip("without device taints kube-scheduler would give the devices itself")
    async with teams.Team.open(team.site, team.api, managed=False) as other:
        await other.create(work.gang("large", 5, notes=work.IN_ONE_RACK))

        async def all_are_unschedulable() -> bool:
            pods = await other.pods()
            return len(pods) == 5 and all(map(is_unschedulable, pods))

        await other.until(all_are_unschedulable)
        async with racks.fifth_machine(other):
            assert await other.racks((await other.bound(5)).values()) == {"e2e-b00-r00"}
            await other.empty()
