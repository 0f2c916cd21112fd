"""One class and one entry in the registry are all that a new operator needs."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest

from scheduler.inputs.workloads import gang_specs, interfaces, operators, watched_kinds
from tests.scenarios.operators.operator_table import SIZE, TEMPLATE, Operator, Resource, Workload
from tests.support import episodes, mock_clusters
from tests.support.groups import job, running


class ToyJob(interfaces.WorkloadOperator):
    """Runs ``spec.replicas`` pods of one template."""

    kind, prefix = "ToyJob", "toy"
    watches = (watched_kinds.WatchedKind("example.com", "toyjobs", ("v1",), "Each is a gang.", kind),)

    def build_gang_specs(self, identity, members, objects):
        item = gang_specs.required(objects, self.kind, identity.namespace, identity.owner)
        count, seated = item["spec"]["replicas"], tuple(gang_specs.IndexedPod(None, pod) for pod in members)
        role = gang_specs.RoleSpec(
            "pods", identity.where, range(count), seated, numbered=False, full=count, template=item["spec"]["template"]
        )
        owner = gang_specs.owner_of(item, "example.com/v1", self.kind)
        return (gang_specs.GangSpec(identity, owner, identity.where, (role,), item),)


@pytest.fixture
def registered(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(operators, "OPERATORS", (f"{__name__}:ToyJob", *operators.OPERATORS))
    operators.registry.cache_clear()
    yield
    operators.registry.cache_clear()


@pytest.mark.usefixtures("registered")
async def test_its_gang_starts_whole_and_keeps_the_devices_of_a_lost_pod(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    mock_clusters.quiet_scheduler(monkeypatch)
    toy = Resource("example.com/v1", "ToyJob", {"replicas": SIZE + 1, "template": TEMPLATE})
    async with episodes.running_cluster(tmp_path, "hgx-h100=2", {}) as cluster:
        workload = Workload(cluster, Operator([toy], owns_pods=True))
        await workload.install()
        _, lost = await workload.create_pods(0, 1)
        assert workload.nodes() == [], "a pod is missing"

        cluster.patch(toy.storage, "g", {"spec": {"replicas": SIZE}})  # only the owner's watch can wake the gang
        await asyncio.sleep(2)
        assert len(workload.nodes()) == SIZE
        assert [each["metadata"]["name"] for each in cluster.of("gangplacements.muster.dev")] == ["toy-g"]

        await job(cluster, "next")
        cluster.delete("pods", lost)
        await asyncio.sleep(4)
        await workload.create_pods(1)
        assert len(workload.nodes()) == SIZE and not running(cluster, "next")
