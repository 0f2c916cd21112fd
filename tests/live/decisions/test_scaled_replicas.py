"""KEDA asks `muster-gateway scaler`, and a HorizontalPodAutoscaler gets no more replicas than can start whole."""

import re
from collections.abc import AsyncIterator, Iterator

import aiohttp
import pytest

from scheduler.common.apiserver import client
from scheduler.common.apiserver.json_objects import JsonDict
from tests.live import serving, sites, teams, work
from tests.live.decisions import scalers
from tests.testbed import clusters, fixtures
from tests.testbed.controllers import keda, manifests
from tests.testbed.fleet import presets

LOADING_MS = 5_000
"""For how long a replica loads its model: several times the period of the autoscaler, as in real clusters."""


@pytest.fixture(scope="module")
def scaled_site() -> Iterator[sites.Site]:
    """Five machines of eight GPUs with Muster and KEDA."""
    fixtures.require(real_nodes=False)
    with clusters.Cluster(clusters.Options(own_network=True)).start() as home:
        keda.start(home)
        scalers.start_machines(home, LOADING_MS)
        site = sites.of(home, presets.Fleet("none", ()))
        site.start((), "--preempt=offer")  # so that replicas have to wait for the GPUs of jobs
        yield site


@pytest.fixture
async def team(scaled_site: sites.Site) -> AsyncIterator[teams.Team]:
    async with (
        await client.Client.connect(scaled_site.home.kubeconfig) as api,
        teams.Team.open(scaled_site, api) as opened,
    ):
        yield opened
        await api.delete(opened.path("keda.sh/v1alpha1", "scaledobjects", "llama"))
        await api.delete(opened.path("apps/v1", "deployments"), propagation="Background")
        scaled_site.home.parts.stop(scalers.SCALER)


def _scaled_object(address: str) -> JsonDict:
    """Return that of the manual, with a ConfigMap in place of Prometheus, and with shorter times."""
    queue = {"resourceKind": "ConfigMap", "resourceName": "load", "key": "waiting", "targetValue": "10"}
    room = {"scalerAddress": address, "workload": "Deployment/llama"}
    credentials = {"kind": "ClusterTriggerAuthentication", "name": scalers.SCALER}
    behavior = {"scaleDown": {"stabilizationWindowSeconds": 300}}
    return {
        "apiVersion": "keda.sh/v1alpha1",
        "kind": "ScaledObject",
        "metadata": {"name": "llama"},
        "spec": {
            "scaleTargetRef": {"name": "llama"},
            "minReplicaCount": 0,
            "pollingInterval": 1,
            "cooldownPeriod": 1,
            "advanced": {
                "scalingModifiers": {"formula": "min(queue / 10, room)", "target": "1"},
                "horizontalPodAutoscalerConfig": {"behavior": behavior},
            },
            "triggers": [
                {"type": "kubernetes-resource", "name": "queue", "metadata": queue},
                {"type": "external", "name": "room", "metadata": room, "authenticationRef": credentials},
            ],
        },
    }


async def load(team: teams.Team, waiting: int) -> None:
    body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "load"}}
    await team.apply(body | {"data": {"waiting": str(waiting)}})


async def ready(team: teams.Team, count: int) -> None:
    async def ask() -> bool:
        item = await team.get("apps/v1", "deployments", "llama")
        return bool(item["spec"]["replicas"] == count == item["status"].get("readyReplicas", 0))

    await team.until(ask, 60)


async def test_replicas_are_asked_for_as_far_as_they_can_start_whole(team: teams.Team) -> None:
    """Another service uses half of two machines, so 32 GPUs are free, but only three replicas of eight can start."""
    await team.apply(work.deployment("halves", 2, "four"))
    await team.bound(2)
    address, metrics = await scalers.start(team.site, team.api)
    await load(team, 90)
    await team.apply(work.deployment("llama", 0), _scaled_object(address))
    await ready(team, 3)
    await team.delete("apps/v1", "deployments", "halves")
    async with aiohttp.ClientSession(headers={"Authorization": f"Bearer {team.site.reader_token}"}) as session:

        async def startable() -> str:
            asked = {"namespace": team.name, "workload": "Deployment/llama"}
            async with session.get(f"{metrics}/replicas", params=asked, ssl=False) as answer:
                text = await answer.text()
            return text if re.search(r"^muster_replicas_startable{.*} 2.0$", text, re.MULTILINE) else ""

        assert re.search(r"^muster_replicas_to_ask_for{.*} 3.0$", await team.until(startable), re.MULTILINE)
    await load(team, 0)
    await ready(team, 0)
    await load(team, 20)
    await ready(team, 2)
    scaled = [note for _, reason, note in team.events() if reason == "ScalingReplicaSet" and "llama" in note]
    assert {int(count) for note in scaled for count in re.findall(r"from \d+ to (\d+)", note)} == {0, 1, 2, 3}


async def test_a_service_grows_from_zero_to_four_and_back_in_a_busy_cluster(team: teams.Team) -> None:
    """A sweep has every GPU and more pods in the queue, so no GPU is ever free when KEDA asks."""
    high = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "high"}, "value": 1000}
    await manifests.apply(team.api, [high])
    spec = {"parallelism": 8, "completions": 100, "template": serving.template(team, "sweep", 8, restartPolicy="Never")}
    await team.apply(work.job("sweep", 8) | {"spec": spec})
    running = await serving.ready(team, "sweep", 5, waiting=3)
    address, _ = await scalers.start(team.site, team.api)
    await load(team, 0)
    service = work.deployment("llama", 0)
    service["spec"]["template"] = serving.template(team, "llama", 8, priorityClassName="high")
    await team.apply(service, _scaled_object(address))

    await load(team, 40)
    await serving.ready(team, "llama", 0, waiting=4)
    for started, pod in enumerate(running[:4], 1):
        await team.api.patch(
            team.path("v1", "pods", pod["metadata"]["name"], "status"), {"status": {"phase": "Succeeded"}}
        )
        await serving.ready(team, "llama", started, waiting=4 - started)
    await ready(team, 4)

    await load(team, 0)
    await ready(team, 0)
    await serving.ready(team, "sweep", 5, waiting=3)
    assert not (await team.get(work.BATCH, "jobs", "sweep"))["status"].get("failed")
