"""The GPU Operator's real upgrade state machine and claim templates, on simulated nodes whose devices Muster owns."""

from collections.abc import AsyncIterator, Iterator

import pytest

from scheduler.common.apiserver import client, paths
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import claims, other_owners
from tests.live import queues, sites, teams, work
from tests.support import live
from tests.testbed import clusters
from tests.testbed.controllers import gpu_operator, manifests
from tests.testbed.fleet import presets

NVIDIA, STATE = "gpu.nvidia.com", "nvidia.com/gpu-driver-upgrade-state"
DRIVER, VALIDATOR = "nvidia-driver-daemonset", "nvidia-operator-validator"
POLICY = {
    "autoUpgrade": True,
    "maxParallelUpgrades": 0,
    "podDeletion": {"timeoutSeconds": 300},
    "drain": {"enable": True, "deleteEmptyDir": True, "timeoutSeconds": 300},
}
"""The Operator's defaults with the manual's settings, but for all nodes at once."""


@pytest.fixture(scope="module")
def site(request: pytest.FixtureRequest, set_up_cluster: clusters.Cluster) -> Iterator[sites.Site]:
    """Two machines with eight GPUs, of the DRA driver that the test names."""
    if set_up_cluster.kubernetes.minor < 37:
        pytest.skip("DeviceTaintRule v1 came with 1.37")
    gpu_operator.MODULE.folder()
    with sites.temporary(
        set_up_cluster, presets.Fleet("e2e", ((presets.Rack("hgx-h100", 2),),), request.param)
    ) as made:
        made.start((), f"--extended-resources={queues.GPU}={request.param}")
        yield made
        made.home.parts.stop(gpu_operator.NAME)


@pytest.fixture
async def operator(site: sites.Site, api: client.Client) -> AsyncIterator[teams.Team]:
    """The Operator's namespace."""
    async with teams.Team.open(site, api, managed=False) as opened:
        site.home.kubectl("label", "namespace", opened.name, "resource.kubernetes.io/admin-access=true")
        yield opened
        opened.kubectl("delete", "daemonsets", "--all")


def daemon_set(name: str, template: str = "", image: str = "old") -> JsonDict:
    spec: JsonDict = {"containers": [{"name": "main", "image": image}], "tolerations": [{"operator": "Exists"}]}
    if template:
        spec["resourceClaims"] = [{"name": "gpus", "resourceClaimTemplateName": template}]
    pods, metadata = {"metadata": {"labels": {"app": name}}, "spec": spec}, {"name": name, "labels": {"app": name}}
    wanted = {"selector": {"matchLabels": {"app": name}}, "template": pods, "updateStrategy": {"type": "OnDelete"}}
    return {"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": metadata, "spec": wanted}


def job(name: str, claim: str = "", **spec: object) -> JsonDict:
    made = work.job(name, 1, claim)
    plain = {"containers": [{"name": "main", "image": "none"}], "restartPolicy": "Never"}
    made["spec"]["template"]["spec"] = (made["spec"]["template"]["spec"] if claim else plain) | spec
    return made


def asking(resource: str) -> list[JsonDict]:
    return [{"name": "gpu", "image": "none", "resources": {"limits": {resource: 1}}}]


async def running(team: teams.Team, count: int) -> list[JsonDict]:
    async def ask() -> list[JsonDict]:
        pods = [pod for pod in await team.pods() if teams.alive(pod) and pod["status"].get("phase") == "Running"]
        return pods if len(pods) == count else []

    return await team.until(ask, 60)


async def uids(api: client.Client) -> set[str]:
    return {pod["metadata"]["uid"] for pod in (await api.list(paths.of("v1", "pods")))[0]}


@pytest.mark.parametrize("site", [claims.DRIVER], indirect=True)
@pytest.mark.parametrize("with_policy", [False, True])
async def test_an_upgrade_evicts_every_gpu_pod_before_it_restarts_the_driver(
    site: sites.Site, api: client.Client, team: teams.Team, operator: teams.Team, with_policy: bool
) -> None:
    node = (await team.nodes())[0]["metadata"]["name"]
    jobs = [
        job("converted", containers=asking(queues.GPU)),
        job("only-at-first", initContainers=asking(queues.GPU)),
        job("claim", "one"),
        job("named-node", "one", nodeName=node),
    ]
    if with_policy:
        await manifests.apply(api, sites.manifest("driver-upgrades.yaml"))
        probe = work.pod("probe", "one")
        probe["metadata"]["namespace"], probe["spec"]["schedulerName"] = operator.name, "muster"

        async def is_marked() -> bool:  # No webhook sees this pod.
            made = await api.create(operator.path("v1", "pods"), probe, dryRun="All")
            return other_owners.UPGRADE_MARKER in made["spec"]["containers"][0]["resources"].get("limits", ())

        await team.until(is_marked)
    watch = live.template("watch", 1, adminAccess=True)
    site.home.kubectl("label", "namespace", team.name, "resource.kubernetes.io/admin-access=true")
    await team.apply(watch, *jobs, job("bystander-cpu"), job("bystander-admin", "watch"))
    await operator.apply(watch, daemon_set(DRIVER), daemon_set(VALIDATOR, "watch"))
    await operator.apply(job("unmanaged", "one"), job("unmanaged-named-node", "one", nodeName=node))
    pods = [*await running(team, len(jobs) + 2), *await running(operator, 6)]
    by_uid = {pod["metadata"]["uid"]: pod for pod in pods}
    drivers = {uid for uid, pod in by_uid.items() if pod["metadata"]["name"].startswith(DRIVER)}
    bystanders = {uid for uid, pod in by_uid.items() if pod["metadata"]["name"].startswith(("bystander", VALIDATOR))}
    on_gpus = by_uid.keys() - drivers - bystanders

    await operator.apply(daemon_set(DRIVER, image="new"))
    upgrades = gpu_operator.start_upgrades(site.home, operator.name, POLICY)

    async def is_upgraded() -> bool:
        there = await uids(api)
        restarted = {by_uid[uid]["spec"]["nodeName"] for uid in drivers - there}
        assert not [
            by_uid[uid]["metadata"]["name"] for uid in on_gpus & there if by_uid[uid]["spec"]["nodeName"] in restarted
        ]
        states = {each["metadata"]["labels"].get(STATE) for each in await team.nodes()}
        return not drivers & there and states == {"upgrade-done"}

    try:
        await team.until(is_upgraded, 45)
    finally:
        print(upgrades.tail())
        site.home.parts.stop(gpu_operator.NAME)
    assert bystanders <= await uids(api)
    await running(team, len(jobs) + 2)


@pytest.mark.parametrize("site", [NVIDIA], indirect=True)
async def test_the_validator_and_the_exporter_run_on_owned_nodes(
    api: client.Client, team: teams.Team, operator: teams.Team
) -> None:
    rule = sites.manifest("ownership.yaml")[0]
    rule["metadata"]["name"], rule["spec"]["deviceSelector"] = "owned-nodes", {"driver": NVIDIA}
    await manifests.apply(api, [rule])
    await team.apply(job("full", containers=[{**asking(queues.GPU)[0], "resources": {"limits": {queues.GPU: 8}}}]))
    await running(team, 1)
    for part in ("dra-validation", "dcgm-exporter", "dcgm"):
        template = gpu_operator.claim_template(part, operator.name)
        await operator.apply(template, daemon_set(part, template["metadata"]["name"]))
    await running(operator, 6)
    assert sorted(map(len, (await operator.devices()).values())) == [1, 1, 8, 8, 8, 8]
    assert not [note for _, _, note in operator.events() if "adminAccess" in note]
    await api.delete(paths.of(paths.RESOURCE, "devicetaintrules", name="owned-nodes"))
