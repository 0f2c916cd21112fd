"""Behind the real Kueue, whose quota exceeds the one node, Muster preempts only if the ClusterQueue does."""

import asyncio
from collections.abc import Iterator

import pytest

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.controller.kueue import waiting_workloads
from tests.live import audit, queues, serving, sites, teams, work
from tests.testbed import fixtures
from tests.testbed.controllers import kueue, manifests
from tests.testbed.fleet import presets

FLEET = presets.Fleet("queued", ((presets.Rack("hgx-h100", 1),),), presets.DEVICE_PLUGIN)
HIGH = {"apiVersion": kueue.VERSION, "kind": "WorkloadPriorityClass", "metadata": {"name": "high"}, "value": 1000}


@pytest.fixture(scope="module")
def site(kubernetes_version: str) -> Iterator[sites.Site]:
    for home in fixtures.started(kubernetes_version):
        made = sites.of(home, FLEET)
        made.start((), "--preempt=execute")
        queues.start_kueue(made, "", ("batch/job",))
        made.stop_muster()  # it would take a while to notice Kueue's kinds
        made.start_muster("--preempt=execute")
        yield made
        print(audit.replayed(made.audit))


async def apply_queue(team: teams.Team, name: str, gpus: int, check: str, **preemption: str) -> None:
    """Create or change a ClusterQueue in the team's cohort, with a LocalQueue `name`."""
    queue = kueue.cluster_queue_of(team.name, {"cpu": 1000, "memory": "1Ti", queues.GPU: gpus}, check)
    queue["metadata"]["name"] = f"{team.name}-{name}"
    queue["spec"] |= {"cohortName": team.name, "preemption": preemption}
    local = kueue.local_queue(team.name, name, queue["metadata"]["name"])
    await manifests.apply(team.api, [HIGH, kueue.flavor(team.name), queue, local])


def job(team: teams.Team, name: str, labels: dict[str, str]) -> JsonDict:
    spec = {"template": serving.template(team, name, 8, restartPolicy="Never")}
    return {"apiVersion": work.BATCH, "kind": "Job", "metadata": {"name": name, "labels": labels}, "spec": spec}


@pytest.mark.parametrize(
    ("check", "victims_queue", "field"),
    [
        ("", "own", "withinClusterQueue"),
        (queues.CHECK, "own", "withinClusterQueue"),
        ("", "borrower", "reclaimWithinCohort"),
    ],
)
async def test_a_workload_waits_until_its_queue_may_preempt(
    team: teams.Team, check: str, victims_queue: str, field: str
) -> None:
    await apply_queue(team, "own", 16, check)
    await apply_queue(team, "borrower", 0, check)
    await team.apply(job(team, "low", {work.QUEUE_LABEL: victims_queue}))
    [before] = await serving.ready(team, "low", 1)
    await team.apply(job(team, "high", {work.QUEUE_LABEL: "own", "kueue.x-k8s.io/priority-class": "high"}))

    async def is_explained() -> bool:
        return f"ClusterQueue {team.name}-own does not let it preempt" in str(await team.list("v1", "events"))

    await team.until(is_explained)
    await serving.ready(team, "high", 0, waiting=0 if check else 1)
    assert teams.alive(await team.get("v1", "pods", before["metadata"]["name"]))

    await apply_queue(team, "own", 16, check, **{field: "LowerPriority"})
    await asyncio.sleep(waiting_workloads.REVIEW_S if check else 0)
    await serving.ready(team, "high", 1)
