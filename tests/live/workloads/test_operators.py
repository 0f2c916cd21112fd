"""The real MPI operator, training operator, Trainer and KubeRay with their default settings, beside a device plugin."""

from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from scheduler.common.apiserver import client
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import names
from tests.kubectl import plugin
from tests.live import audit, queues, sites, teams, work
from tests.support import transcripts
from tests.support.operator_manifests import (
    annotated,
    mpi_job,
    pytorch_job,
    ray_cluster,
    ray_job,
    template,
    worker_group,
)
from tests.testbed import build, clusters, fixtures
from tests.testbed.controllers import jobset, manifests, operators
from tests.testbed.fleet import presets

FLEET = presets.Fleet("e2e", ((presets.Rack("hgx-h100", 2), presets.Rack("hgx-h100", 2)),), presets.DEVICE_PLUGIN)
FRAMEWORKS = ("kubeflow.org/mpijob", "kubeflow.org/pytorchjob", "ray.io/raycluster", "ray.io/rayjob")
TROUBLESHOOTING = Path(__file__).parents[3] / "docs/troubleshooting.md"

WORKLOADS = {
    "mpijob": (mpi_job("g", 2, launcherCreationPolicy="WaitForWorkersReady"), 3),
    "pytorchjob": (pytorch_job("g", 1), 2),
    "raycluster": (ray_cluster("g", worker_group("gpus", 1, numOfHosts=2)), 3),
    "rayjob": (ray_job("g", worker_group("gpus", 2, minReplicas=2), shutdownAfterJobFinishes=True), 4),
}
"""Each has two pods that fill a node, and so many pods in all."""


@pytest.fixture(scope="module")
def site(kubernetes_version: str) -> Iterator[sites.Site]:
    """The operators and their CRDs come when Muster runs already."""
    fixtures.require(real_nodes=False)
    with clusters.Cluster(clusters.Options(version=kubernetes_version)).start() as home:
        made = sites.of(home, FLEET)
        made.start((), "--preempt=execute")
        jobset.start(home)
        for name in operators.PROJECTS:
            operators.start(name, home)
        queues.start_kueue(made, "", FRAMEWORKS)
        yield made
        print(audit.replayed(made.audit))


@pytest.fixture
async def team(site: sites.Site) -> AsyncIterator[teams.Team]:
    async with await client.Client.connect(site.home.kubeconfig) as api, teams.Team.open(site, api) as opened:
        yield opened
        for item, _ in reversed(WORKLOADS.values()):
            await api.delete(opened.path(item["apiVersion"], f"{item['kind'].lower()}s"), propagation="Background")


def other(name: str, notes: JsonDict | None = None, **spec: Any) -> JsonDict:
    """Return a pod of somebody else that fills a node."""
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "annotations": notes or {}},
        **template(8, **spec),
    }


async def with_gpus(team: teams.Team) -> list[JsonDict]:
    """Return the living pods of the workload that ask for GPUs."""
    own = (pod for pod in await team.pods() if teams.alive(pod) and pod["metadata"].get("ownerReferences"))
    return [pod for pod in own if queues.GPU in str(pod["spec"]["containers"])]


async def fill_a_node_of_each_rack(team: teams.Team) -> None:
    racks = sorted({node["metadata"]["labels"][work.RACK] for node in await team.nodes()})
    await team.create(other(f"other-{n}", nodeSelector={work.RACK: rack}) for n, rack in enumerate(racks))
    await team.bound(2)


async def waits_whole(team: teams.Team, text: str) -> None:
    """Wait until a gang has both pods and some words in its status, and check that the pods keep their gates."""

    async def says() -> bool:
        statuses = [each.get("status") for each in await team.list(names.API_VERSION, names.PLURAL)]
        return text in str(statuses) and len(await with_gpus(team)) >= 2

    await team.until(says)
    assert [pod["spec"].get("schedulingGates") for pod in await with_gpus(team)] == [[{"name": names.GATE}]] * 2


@pytest.mark.parametrize("kind", ["mpijob", "pytorchjob", "raycluster"])
async def test_a_gang_waits_whole_starts_in_one_rack_and_gets_a_lost_pod_back(team: teams.Team, kind: str) -> None:
    item, pods = WORKLOADS[kind]
    await fill_a_node_of_each_rack(team)
    await team.apply(annotated(item, work.IN_ONE_RACK))
    await waits_whole(team, "no rack")

    await team.delete("v1", "pods", "other-1")
    await team.bound(pods + 1)
    first = await with_gpus(team)
    assert len(await team.racks(first)) == 1

    await team.api.delete(team.path("v1", "pods", first[-1]["metadata"]["name"]), grace_s=0)
    await team.bound(pods + 1)
    assert {pod["spec"]["nodeName"] for pod in await with_gpus(team)} == {pod["spec"]["nodeName"] for pod in first}


def deepspeed_runtime() -> JsonDict:
    """Return Trainer's DeepSpeed runtime, whose launcher waits for its workers to be ready, with a required rack."""
    folder = build.operators_program().parent / "trainer/manifests/base/runtimes"
    runtime = yaml.safe_load((folder / "deepspeed_distributed.yaml").read_text())
    made = runtime["spec"]["template"]
    assert made["spec"]["replicatedJobs"][-1]["dependsOn"] == [{"name": "node", "status": "Ready"}]
    made["metadata"] = {"annotations": work.IN_ONE_RACK}
    return runtime


async def test_train_jobs_with_a_late_launcher_take_a_rack_in_turn(team: teams.Team) -> None:
    """Each has a worker and a launcher. The workers of both would fit, and leave a node for at most one launcher."""
    runtime = deepspeed_runtime()
    await manifests.apply(team.api, [runtime])
    await team.create([other("other-0")])
    await team.bound(1)
    api, trainer = runtime["apiVersion"], {"numNodes": 2, "resourcesPerNode": {"limits": {queues.GPU: 8}}}
    spec = {"runtimeRef": {"name": runtime["metadata"]["name"]}, "trainer": trainer}
    for name, phase in (("first", "Running"), ("second", "Waiting")):
        await team.apply({"apiVersion": api, "kind": "TrainJob", "metadata": {"name": name}, "spec": spec})
        await team.phase(f"jobset-{name}", phase)
    for name in ("first", "second"):

        async def running(name: str = name) -> list[JsonDict]:
            bound = [pod for pod in await with_gpus(team) if pod["spec"].get("nodeName")]
            return bound if [pod["metadata"]["name"].partition("-")[0] for pod in bound] == [name] * 2 else []

        assert len(await team.racks(await team.until(running))) == 1
        await team.delete(api, "trainjobs", name)


async def test_a_ray_job_keeps_its_head_through_a_preemption(team: teams.Team) -> None:
    urgent = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "urgent"}, "value": 9}
    await manifests.apply(team.api, [urgent])
    item, pods = WORKLOADS["rayjob"]
    await team.apply(item)
    before = await team.bound(pods)
    gang = {names.GANG_NAME: "other", names.GANG_SIZE: "3"}
    others = [other(f"other-{index}", gang, priorityClassName="urgent") for index in range(3)]
    await team.create(others)
    await team.phase("gang-other", "Running")
    await waits_whole(team, "lacks")

    for pod in others:
        await team.delete("v1", "pods", pod["metadata"]["name"])
    after = await team.bound(pods)
    assert sum("-head-" in name for name in before.keys() & after.keys()) == 1


@pytest.mark.parametrize("kind", ["mpijob", "rayjob"])
async def test_a_queued_job_is_one_gang_with_its_own_annotations(team: teams.Team, kind: str) -> None:
    item, pods = WORKLOADS[kind]
    await queues.create(team, 32)
    await team.create([other("other-0")])
    await team.bound(1)
    item = annotated(item, work.IN_ONE_RACK)
    await team.apply(item | {"metadata": item["metadata"] | {"labels": queues.QUEUED}})
    await team.bound(pods + 1)
    [placement] = await team.list(names.API_VERSION, names.PLURAL)
    assert (len(placement["spec"]["plan"]["pods"]), len(await team.racks(await with_gpus(team)))) == (2, 1)


@pytest.fixture
def kuberay_for_another_scheduler(site: sites.Site) -> Iterator[None]:
    site.home.parts.stop("kuberay")
    operators.start("kuberay", site.home, "--batch-scheduler=scheduler-plugins")
    yield
    site.home.parts.stop("kuberay")
    operators.start("kuberay", site.home)


async def test_pods_of_a_scheduler_that_does_not_exist_get_no_gpus(
    kuberay_for_another_scheduler: None, team: teams.Team
) -> None:
    await team.apply(WORKLOADS["raycluster"][0])
    await waits_whole(team, "name the scheduler scheduler-plugins")


@pytest.mark.parametrize(("example", "pods"), [("train", 2), ("pytorchjob", 2), ("rayjob", 4), ("mpijob", 3)])
async def test_an_example_of_the_training_page_is_one_gang(team: teams.Team, example: str, pods: int) -> None:
    await team.apply(*sites.manifest(f"examples/{example}.yaml"))
    await team.bound(pods)
    [placement] = await team.list(names.API_VERSION, names.PLURAL)
    assert (len(placement["spec"]["plan"]["pods"]), len(await team.racks(await with_gpus(team)))) == (2, 1)


async def printed(team: teams.Team, command: str) -> str:
    """Run a command of the manual in the team's namespace, which the manual calls ml."""
    words = command.replace(" -n ml", f" -n {team.name}").split()[1:]
    if words[0] == "muster":
        server = f"--server=https://127.0.0.1:{team.site.webhook_port}", f"--ca={team.site.home.authority.ca}"
        said = await plugin.call(*words[1:], *server, KUBECONFIG=str(team.site.home.kubeconfig))  # for a token
        output = said.out + said.err
    else:
        output = team.site.home.kubectl(*words)
    return output.replace(team.name, "ml")


async def test_the_troubleshooting_page_shows_what_is_printed(team: teams.Team) -> None:
    await team.apply(*sites.manifest("examples/train.yaml"))
    await team.phase("job-train", "Running")
    await team.create([other("notebook")])
    await team.bound(3)
    await team.apply(*sites.manifest("examples/pytorchjob.yaml"))
    shown = transcripts.of(TROUBLESHOOTING)
    assert len(shown) == 2 and all(shown.values())
    for command, lines in shown.items():

        async def is_printed(command: str = command, lines: list[str] = lines) -> bool:
            missing = transcripts.missing(lines, output := await printed(team, command))
            print(output, "Missing:", *missing, sep="\n")
            return not missing

        await team.until(is_printed)
