"""The real Kueue replaces a lost node in a topology assignment, and the job's other pods keep running."""

from collections.abc import Iterator

import pytest

from scheduler.common.apiserver import paths
from tests.live import queued_jobs, queues, sites, teams
from tests.testbed import clusters
from tests.testbed.fleet import nodes, presets

FLEET = presets.Fleet("spare", presets.blocks(1, 1, "hgx-h100", 9), presets.DEVICE_PLUGIN)


@pytest.fixture(scope="module")
def site(set_up_cluster: clusters.Cluster) -> Iterator[sites.Site]:
    with sites.temporary(set_up_cluster, FLEET) as made:
        queues.start_kueue(made, frameworks=("batch/job",))
        made.start(())
        yield made


async def test_only_the_pod_of_the_lost_node_is_replaced(team: teams.Team) -> None:
    await queues.create(team, 72, {nodes.FLEET_LABEL: FLEET.name})
    spec = queued_jobs.job_spec(3, 8, queues.IN_ONE_RACK) | {"backoffLimit": 100}
    spec["podFailurePolicy"] = {"rules": [{"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]}]}
    await team.apply(queued_jobs.job("train", queues.QUEUE, spec))
    for turn in range(2):  # The Job's back-off doubles each time.
        before = await team.bound(3)
        lost = sorted(before)[turn]
        await team.api.delete(paths.of("v1", "nodes", "", before[lost]["spec"]["nodeName"]))
        # In the place of the garbage collector, which takes a minute.
        disrupted = {"phase": "Failed", "conditions": [{"type": "DisruptionTarget", "status": "True"}]}
        await team.api.patch(team.path("v1", "pods", lost, "status"), {"status": disrupted})
        await team.api.delete(team.path("v1", "pods", lost), grace_s=0)
        after = await team.bound(3, 60)
        assert before.keys() - after.keys() == {lost}, team.events()
