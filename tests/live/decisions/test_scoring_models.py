"""kube-scheduler and the ReplicaSet controller choose as their models in `make bench-serving` do."""

import random
from collections import Counter
from collections.abc import Iterator

import pytest

from benchmarks.serving import kube_models
from scheduler.common.apiserver import client
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import quantities
from tests.live import sites, teams, work
from tests.testbed import clusters
from tests.testbed.fleet import presets

FLEET = presets.Fleet("scored", presets.blocks(2, 1, "hgx-h100", 5), presets.DEVICE_PLUGIN)
ZONES = {member.name: member.zone for member in FLEET.members()}
STEPS = 24


@pytest.fixture(scope="module")
def site(set_up_cluster: clusters.Cluster) -> Iterator[sites.Site]:
    with sites.temporary(set_up_cluster, FLEET) as made:
        made.start(())
        yield made
        made.schedule()


def settings(profile: kube_models.Profile) -> JsonDict:
    plugins = [{"name": "NodeResourcesFit", "args": {"scoringStrategy": {"type": profile.strategy}}}]
    if not profile.spreads:
        plugins.append({"name": "PodTopologySpread", "args": {"defaultingType": "List"}})
    return {"profiles": [{"schedulerName": "default-scheduler", "pluginConfig": plugins}]}


def service(gpus: int, replicas: int, node: JsonDict) -> JsonDict:
    """Return a Deployment whose pods request the same share of a node's GPUs, CPU and memory."""
    whole = {name: quantities.parse(node["status"]["allocatable"][name]) for name in ("cpu", "memory")}
    limits = {name: f"{int(1000 * amount) * gpus // kube_models.NODE_GPUS}m" for name, amount in whole.items()}
    container = {"name": "main", "image": "none", "resources": {"limits": limits | {"nvidia.com/gpu": gpus}}}
    return work.deployment(f"gpus-{gpus}", replicas, containers=[container], resourceClaims=[])


@pytest.mark.parametrize("name", kube_models.PROFILES)
async def test_each_choice_is_among_the_best_of_the_model(site: sites.Site, api: client.Client, name: str) -> None:
    profile, dice, used = kube_models.PROFILES[name], random.Random(0), Counter[str]()
    site.home.parts.stop("kube-scheduler")
    site.home.control.start_scheduler(settings(profile))
    placed: dict[int, dict[str, str]] = {1: {}, 2: {}, 4: {}}
    async with teams.Team.open(site, api, managed=False) as team:
        node = (await team.nodes())[0]
        for count in range(1, STEPS + 1):
            own = placed[gpus := dice.choice([1, 1, 1, 2, 4])]
            best = kube_models.best_nodes(profile, ZONES, used, gpus, list(own.values()))
            await team.apply(service(gpus, len(own) + 1, node))
            pods = await team.bound(count)
            [new] = set(pods).difference(*placed.values())
            own[new] = pods[new]["spec"]["nodeName"]
            assert own[new] in best, (count, used)
            used[own[new]] += gpus

        team.kubectl("wait", "pods", "--all", "--for=condition=Ready")
        await team.apply(service(1, len(placed[1]) - 1, node))
        [removed] = placed[1].keys() - await team.bound(STEPS - 1)
        neighbours = Counter(placed[1].values())
        assert neighbours[placed[1][removed]] == max(neighbours.values())
        team.kubectl("delete", "deployments", "--all")
