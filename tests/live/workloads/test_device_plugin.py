"""Gangs on simulated nodes of a device plugin, with the real kube-scheduler, Job controller and Kueue, and no DeviceClass."""

import shlex
from collections.abc import Iterator

import pytest

from scheduler.common.apiserver import paths
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import names
from tests.live import audit, queues, sites, teams, work
from tests.support import live, transcripts
from tests.testbed import clusters
from tests.testbed.controllers import kueue, manifests
from tests.testbed.fleet import nodes, presets

FLEET = presets.Fleet("plugin", ((presets.Rack("hgx-h100", 2), presets.Rack("hgx-h100", 2)),), presets.DEVICE_PLUGIN)


@pytest.fixture(scope="module")
def site(set_up_cluster: clusters.Cluster) -> Iterator[sites.Site]:
    with sites.temporary(set_up_cluster, FLEET) as made:
        made.start((), "--preempt=execute")
        made.home.kubectl("delete", "deviceclasses", "--all")
        made.home.parts.stop("kueue")
        kueue.start(made.home, frameworks=("batch/job",), settings={"resources": {}})
        yield made
        print(audit.replayed(made.audit))


def job(name: str, pods: int, notes: JsonDict | None = None, **metadata: object) -> JsonDict:
    made = work.job(name, pods, notes=notes, **metadata)
    template = live.on_plugin(made["spec"]["template"], 8)
    del template["spec"]["containers"][0]["resources"]["claims"]
    ignore = {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]}
    made["spec"] |= {"podFailurePolicy": {"rules": [ignore]}, "backoffLimitPerIndex": 6}
    return made


async def take_a_gpu(team: teams.Team, node: str) -> None:
    """Bind a pod past Muster."""
    pod = live.on_plugin(live.pod("other", gated=False), 1)
    pod["spec"] |= {"nodeName": node, "terminationGracePeriodSeconds": 1}
    await team.create([pod])


async def states(team: teams.Team, name: str, wanted: list[str]) -> list[JsonDict]:
    """Wait until the living pods of a Job are `gated`, `pinned` or `bound`."""

    async def ask() -> list[JsonDict]:
        own = [pod for pod in await team.pods() if teams.alive(pod) and pod["metadata"]["name"].startswith(name)]
        specs = (pod["spec"] for pod in own)
        seen = [
            "bound" if spec.get("nodeName") else "gated" if spec.get("schedulingGates") else "pinned" for spec in specs
        ]
        return own if sorted(seen) == wanted else []

    pods: list[JsonDict] = await team.until(ask)
    return pods


async def test_the_first_gang_keeps_its_resource_and_gets_no_claim(team: teams.Team) -> None:
    await team.apply(*sites.manifest("examples/first-gang-device-plugin.yaml"))
    pods = await states(team, "first-gang", ["bound"] * 2)
    planned = (await team.phase("job-first-gang", "Running"))["spec"]["plan"]["pods"]
    assert {pod["name"]: pod["node"] for pod in planned} == {
        pod["metadata"]["name"]: pod["spec"]["nodeName"] for pod in pods
    }
    assert all(pod["spec"]["containers"][0]["resources"]["limits"] == {queues.GPU: "1"} for pod in pods)
    assert not await team.list(paths.RESOURCE, "resourceclaims")


async def test_no_half_gang_stays_when_another_pod_is_bound_first(team: teams.Team) -> None:
    team.site.home.parts.stop("kube-scheduler")
    try:
        await team.apply(job("train", 4))
        await states(team, "train", ["pinned"] * 4)
        await take_a_gpu(team, next(FLEET.members()).name)
    finally:
        team.site.schedule()
    note = await team.event_note("Job/train", "GangNotBound")
    assert f"first ({team.name}/other)" in note and "All 4 pods are deleted" in note
    await states(team, "train", ["gated"] * 4)
    await team.delete("v1", "pods", "other")
    await states(team, "train", ["bound"] * 4)


async def test_kueue_chooses_the_rack_and_keeps_its_quota_without_an_admission_check(team: teams.Team) -> None:
    levels = [{"nodeLabel": label} for label in (work.BLOCK, work.RACK, "kubernetes.io/hostname")]
    topology = {
        "apiVersion": kueue.VERSION,
        "kind": "Topology",
        "metadata": {"name": team.name},
        "spec": {"levels": levels},
    }
    flavor = kueue.flavor(team.name) | {
        "spec": {"nodeLabels": {nodes.FLEET_LABEL: FLEET.name}, "topologyName": team.name}
    }
    queue = kueue.cluster_queue_of(team.name, {"cpu": 1000, "memory": "1Ti", queues.GPU: 16})
    await manifests.apply(team.api, [topology, flavor, queue, kueue.local_queue(team.name, queues.QUEUE, team.name)])
    await team.apply(job("first", 2, queues.IN_ONE_RACK, labels=queues.QUEUED))
    pods = await states(team, "first", ["bound"] * 2)
    for pod in pods:
        assert pod["spec"]["nodeSelector"]["kubernetes.io/hostname"] == pod["spec"]["nodeName"]
        assert names.PLANNED_RANK in pod["metadata"]["annotations"]
    assert len(await team.racks(pods)) == 1 and await team.until(lambda: queues.used_gpus(team)) == 16
    [second] = await team.apply(job("second", 2, queues.IN_ONE_RACK, labels=queues.QUEUED))
    assert second["spec"]["suspend"]
    await team.delete(work.BATCH, "jobs", "first")
    await states(team, "second", ["bound"] * 2)


async def shows_what_is_printed(team: teams.Team, guide: str, beginning: str = "kubectl") -> None:
    shown = transcripts.of(sites.ROOT / f"docs/guides/{guide}.md")
    chosen = {command: lines for command, lines in shown.items() if command.startswith(beginning)}
    assert chosen
    for command, lines in chosen.items():

        async def is_printed(command: str = command, lines: list[str] = lines) -> bool:
            return not transcripts.missing(lines, team.kubectl(*shlex.split(command.replace(" -n ml", ""))[1:]))

        await team.until(is_printed)


async def test_the_job_of_the_kueue_guide_goes_through_its_queue(team: teams.Team) -> None:
    await manifests.apply(team.api, sites.manifest("kueue.yaml"))
    team.kubectl("apply", "-f", str(sites.DEPLOY / "examples/kueue.yaml"))
    assert len(await team.racks(await states(team, "queued", ["bound"] * 2))) == 1
    await shows_what_is_printed(team, "kueue")


async def test_the_job_of_the_guide_to_time_limits_fails_at_its_limit(team: teams.Team) -> None:
    await team.apply(*sites.manifest("examples/time-limits.yaml"))
    await states(team, "limited", ["bound"])
    team.kubectl("annotate", "job", "limited", "--overwrite", "muster.dev/time-limit=5s")
    await shows_what_is_printed(team, "reservations", "kubectl get jobs")
