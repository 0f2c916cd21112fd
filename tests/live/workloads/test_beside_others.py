"""Gangs on real kubelets beside what real clusters have: restarts, volumes, other drivers, other checks, drains."""

import json
import uuid
from typing import Any

from scheduler.common.apiserver import paths
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import names
from tests.live import teams, work
from tests.live.conftest import RealSite
from tests.live.jobset_policies import SURVIVES
from tests.testbed import bodies
from tests.testbed.controllers import kueue, manifests
from tests.testbed.machine import process
from tests.testbed.parts import plugin

ZONE = "topology.kubernetes.io/zone"
ATTEMPT = "jobset.sigs.k8s.io/restart-attempt"


def spec(claim: str = "", **more: Any) -> JsonDict:
    """Return the spec of a pod that runs until it is stopped, and says then that it has not finished."""
    made: JsonDict = bodies.pod("any", ["run"], template=claim, **more)["spec"]
    made["containers"][0]["env"].append({"name": "STOP_CODE", "value": "143"})
    return made


def job_spec(count: int, claim: str = "", **more: Any) -> JsonDict:
    each = {"parallelism": count, "completions": count, "completionMode": "Indexed"}
    return each | {"template": {"spec": spec(claim, **more)}}


async def run(team: teams.Team, count: int, prefix: str = "", within_s: float = 60.0) -> dict[str, JsonDict]:
    """Wait until so many pods run whose names begin so, and no others do; return them by name."""

    async def ask() -> Any:
        pods = [pod for pod in await team.pods() if pod["metadata"]["name"].startswith(prefix) and teams.alive(pod)]
        running = [pod for pod in pods if pod["status"].get("phase") == "Running"]
        return running if len(running) == len(pods) == count else None

    return {pod["metadata"]["name"]: pod for pod in await team.until(ask, within_s)}


async def test_a_jobset_whose_driver_needs_no_gpu_restarts_after_a_change_of_leader(
    real_team: teams.Team, real_site: RealSite
) -> None:
    team, (site, _) = real_team, real_site
    roles = {"driver": job_spec(1) | {"backoffLimit": 0}, "workers": job_spec(2, "eight")}
    await team.apply(work.jobset("train", roles, failurePolicy={"maxRestarts": 1}))
    before = await run(team, 3)
    site.stop_muster()
    site.start_muster()
    driver = next(name for name in before if "driver" in name)
    await team.api.delete(team.path("v1", "pods", driver))

    async def restarted() -> bool:
        attempts = {pod["metadata"]["labels"][ATTEMPT] for pod in await team.pods() if teams.alive(pod)}
        return attempts == {"1"}

    await team.until(restarted, 60)
    after = await run(team, 3)
    assert not before.keys() & after.keys()
    placement = await team.phase("jobset-train", "Running")
    assert {pod["name"] for pod in placement["spec"]["plan"]["pods"]} == {name for name in after if "workers" in name}


async def test_a_gang_with_volumes_in_two_zones_runs_where_they_are(real_team: teams.Team, real_site: RealSite) -> None:
    team, (site, drivers) = real_team, real_site
    zones = dict(zip(sorted(drivers), ("zone-a", "zone-b"), strict=True))
    for node, zone in zones.items():
        site.home.kubectl("label", "node", node, f"{ZONE}={zone}", "--overwrite")
    for index, (node, zone) in enumerate(reversed(zones.items())):
        await manifests.apply(team.api, [volume(f"{team.name}-{index}", zone)])
        await team.apply(volume_claim(f"data-{index}", f"{team.name}-{index}"))
    gang = []
    for index in range(2):
        pod = bodies.pod(f"w-{index}", ["run"], template="four")
        pod["metadata"]["annotations"] = {names.GANG_NAME: "ring", names.GANG_SIZE: "2"}
        pod["spec"]["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": f"data-{index}"}}]
        gang.append(pod)
    await team.create(gang)
    pods = await run(team, 2)
    assert [zones[pods[f"w-{index}"]["spec"]["nodeName"]] for index in range(2)] == ["zone-b", "zone-a"]
    for index in range(2):
        await team.api.delete(paths.of("v1", "persistentvolumes", "", f"{team.name}-{index}"))


def volume(name: str, zone: str) -> JsonDict:
    term = {"matchExpressions": [{"key": ZONE, "operator": "In", "values": [zone]}]}
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": name},
        "spec": {
            "capacity": {"storage": "1Gi"},
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": "",
            "hostPath": {"path": "/tmp", "type": "Directory"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
        },
    }


def volume_claim(name: str, volume_name: str) -> JsonDict:
    wanted = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    named = {"storageClassName": "", "volumeName": volume_name}
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": wanted | named}


async def test_a_pod_with_claims_of_two_drivers_gets_the_devices_of_both(
    real_team: teams.Team, real_site: RealSite
) -> None:
    """Only one node has devices of the other driver; kube-scheduler allocates them there."""
    team, (site, drivers) = real_team, real_site
    other, node = f"d{uuid.uuid4().hex[:6]}.testbed.muster.dev", drivers["real-1"].node

    def claim_of(namespace: str, name: str) -> Any:
        return json.loads(site.home.kubectl("-n", namespace, "get", "resourceclaims", name, "-o", "json"))

    with plugin.Plugin(other, node.root, node.cdi, claim_of) as served:
        assert any(served.registered for _ in process.until(30)), "the kubelet did not register the plugin"
        published = bodies.resource_slice(f"{node.name}-{other}", other, node.name, ["nic-0"])
        await manifests.apply(team.api, [published, bodies.device_class(other, other)])
        await team.apply(bodies.template("nic", other))
        pod = bodies.pod("both", ["run"], template="two")
        pod["spec"]["resourceClaims"].append({"name": "nic", "resourceClaimTemplateName": "nic"})
        pod["spec"]["containers"][0]["resources"]["claims"].append({"name": "nic"})
        await team.create([pod])
        await run(team, 1)
        env = json.loads(node.pod_log(team.name, "both"))["env"]
        assert env["TESTBED_DEVICES"] == "nic-0" and len(env["MUSTER_DEVICES_GPUS"].split(",")) == 2
        await team.empty()
    for plural, name in (("resourceslices", f"{node.name}-{other}"), ("deviceclasses", other)):
        await team.api.delete(paths.of(paths.RESOURCE, plural, "", name))


async def test_a_job_runs_when_another_check_of_kueue_is_ready_too(real_team: teams.Team, real_site: RealSite) -> None:
    team, (site, _) = real_team, real_site
    other = f"other-{team.name}"
    await manifests.apply(team.api, [kueue.admission_check(other, "example.com/other"), kueue.flavor(team.name)])
    active = {"type": "Active", "status": "True", "reason": "Ready", "message": "", "lastTransitionTime": MOMENT}
    check_path = paths.of(kueue.VERSION, "admissionchecks", "", other, "status")
    await team.api.patch(check_path, {"status": {"conditions": [active]}})
    queue = kueue.cluster_queue_of(team.name, {"cpu": 8, "memory": "8Gi", "muster.dev/gpu": 16}, "muster-placement")
    queue["spec"]["admissionChecksStrategy"]["admissionChecks"].append({"name": other})
    await manifests.apply(team.api, [queue, kueue.local_queue(team.name, "main", team.name)])
    job = {"apiVersion": work.BATCH, "kind": "Job", "metadata": {"name": "train", "labels": {work.QUEUE_LABEL: "main"}}}
    await team.apply(job | {"spec": job_spec(2, "eight") | {"suspend": True}})

    async def states() -> dict[str, str]:
        return {
            check["name"]: check["state"]
            for workload in await team.list(kueue.VERSION, "workloads")
            for check in workload.get("status", {}).get("admissionChecks") or ()
        }

    async def asked() -> bool:
        return other in await states()

    await team.until(asked)
    assert await team.pods() == []
    [workload] = await team.list(kueue.VERSION, "workloads")
    ready = {"name": other, "state": "Ready", "message": "", "lastTransitionTime": MOMENT}
    head = {"apiVersion": kueue.VERSION, "kind": "Workload", "metadata": {"name": workload["metadata"]["name"]}}
    applied = ("apply", "--server-side", "--subresource=status", "--field-manager=other", "--force-conflicts")
    site.home.kubectl(
        "-n", team.name, *applied, "-f", "-", stdin=json.dumps(head | {"status": {"admissionChecks": [ready]}})
    )
    await run(team, 2, within_s=90)
    assert set((await states()).values()) == {"Ready"}


MOMENT = "2026-01-01T00:00:00Z"


async def test_a_job_survives_a_drain_and_a_preemption(real_team: teams.Team, real_site: RealSite) -> None:
    team, (site, _) = real_team, real_site
    urgent = f"{team.name}-urgent"
    await team.api.create(
        paths.of("scheduling.k8s.io/v1", "priorityclasses"), {"metadata": {"name": urgent}, "value": 1000}
    )
    try:
        metadata = {"name": "train"}
        train = {"apiVersion": work.BATCH, "kind": "Job", "metadata": metadata, "spec": job_spec(1, "eight") | SURVIVES}
        await team.apply(train)
        [before] = (await run(team, 1)).values()
        node = before["spec"]["nodeName"]
        site.home.kubectl("drain", node, f"--pod-selector=job-name={metadata['name']}", "--ignore-daemonsets")
        [drained] = (await run(team, 1)).values()
        assert drained["spec"]["nodeName"] != node
        site.home.kubectl("uncordon", node)
        await team.apply(
            train | {"metadata": {"name": "urgent"}, "spec": job_spec(2, "eight", priorityClassName=urgent)}
        )
        await run(team, 2, "urgent")
        await team.delete(work.BATCH, "jobs", "urgent")
        [back] = (await run(team, 1, "train")).values()
        assert len({pod["metadata"]["uid"] for pod in (before, drained, back)}) == 3
        status = (await team.get(work.BATCH, "jobs", "train"))["status"]
        conditions = {each["type"]: each["status"] for each in status.get("conditions", ())}
        assert not status.get("failed") and conditions == {"Suspended": "False"}, "no eviction counts as a failure"
    finally:
        await team.api.delete(paths.of("scheduling.k8s.io/v1", "priorityclasses", "", urgent))
