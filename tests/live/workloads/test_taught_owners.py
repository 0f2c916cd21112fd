"""The manual's MutatingAdmissionPolicy makes a gang of the pods of an owner that Muster does not know."""

from collections.abc import AsyncIterator, Iterator

import pytest
import yaml

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import names
from tests.live import sites, teams
from tests.support.operator_manifests import template
from tests.testbed import clusters
from tests.testbed.fleet import presets

FLEET = presets.Fleet("taught", ((presets.Rack("hgx-h100", 2),),), presets.DEVICE_PLUGIN)
POLICY = str(sites.DEPLOY / "owners/training-run.yaml")


@pytest.fixture(scope="module")
def site(set_up_cluster: clusters.Cluster) -> Iterator[sites.Site]:
    if set_up_cluster.kubernetes.minor < 36:
        pytest.skip("MutatingAdmissionPolicy needs Kubernetes 1.36")
    with sites.temporary(set_up_cluster, FLEET) as made:
        made.start(())
        yield made


@pytest.fixture
async def taught(team: teams.Team) -> AsyncIterator[teams.Team]:
    probe = team.site.home.folder / "training-run-pod.yaml"
    probe.write_text(yaml.safe_dump(worker(0)))

    async def is_in_force() -> bool:
        return names.GANG_SIZE in team.kubectl("create", "--dry-run=server", "-o", "yaml", "-f", str(probe))

    team.kubectl("apply", "-f", POLICY)
    await team.until(is_in_force)
    yield team
    team.kubectl("delete", "-f", POLICY)


def worker(index: int) -> JsonDict:
    pod = template(8)
    pod["spec"]["containers"][0]["env"] = [{"name": "NNODES", "value": "2"}]
    owner = {"apiVersion": "example.com/v1", "kind": "TrainingRun", "name": "run", "uid": "run", "controller": True}
    return pod | {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": f"run-{index}", "ownerReferences": [owner]}}


async def test_the_first_pod_waits_for_the_second_and_says_so(taught: teams.Team) -> None:
    async def is_explained() -> bool:
        [pod] = await taught.pods()
        assert pod["spec"]["schedulingGates"] and pod["metadata"]["annotations"][names.WORKLOAD_TYPE] == "job"
        return "1 of 2" in pod["status"]["conditions"][0]["message"]

    await taught.create([worker(0)])
    await taught.until(is_explained)
    await taught.create([worker(1)])
    await taught.bound(2)
    await taught.phase("gang-run", "Running")
