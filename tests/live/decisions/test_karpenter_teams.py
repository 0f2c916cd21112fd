"""Tenants on GPU pools of the real Karpenter: pools that grow, reach their limit or are fixed, and nodes that die."""

import asyncio
import time
from collections.abc import AsyncIterator, Iterator

import pytest

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import names, plugin_resources
from scheduler.programs.service.replica import saved_state
from tests.live import sites, teams, work
from tests.support import live
from tests.testbed import fixtures
from tests.testbed.controllers import karpenter, manifests
from tests.testbed.fleet import presets
from tests.testbed.parts import kwok

SCALE_S, FIRST_NODE_S = 120.0, 30
OPTIONS = "--preempt=execute", f"--scale-up-s={2 * FIRST_NODE_S}"
BOTH = karpenter.H100, karpenter.A100


@pytest.fixture(scope="module")
def site(kubernetes_version: str) -> Iterator[sites.Site]:
    for home in fixtures.started(kubernetes_version):
        kwok.start(home, without=("pod-complete",))
        karpenter.start(home)
        made = sites.of(home, presets.Fleet("none", ()))
        made.start((), *OPTIONS)
        yield made


@pytest.fixture(autouse=True)
async def empty_afterwards(team: teams.Team) -> AsyncIterator[None]:
    yield
    await team.empty()
    team.kubectl("delete", "tenants,nodepools,nodes", "--all", "--wait=false")

    async def is_empty() -> bool:
        return not (await team.nodes() or (await team.api.list("/apis/karpenter.sh/v1/nodeclaims"))[0])

    await team.until(is_empty, SCALE_S)


async def set_up(
    team: teams.Team, types: tuple[str, ...] = (karpenter.H100,), gpus: int = 0, **quotas: JsonDict
) -> None:
    """Create Tenants and, with any `types`, a NodePool of at most `gpus` that is named like the namespace."""
    pool = karpenter.node_pool(team.name, types, idle="5m")
    pool["spec"] |= {"limits": {"nvidia.com/gpu": str(gpus)}} if gpus else {}
    kind = {"apiVersion": names.API_VERSION, "kind": "Tenant"}
    specs = {name: {"namespaces": [team.name], "quotas": [quota]} for name, quota in quotas.items()}
    tenants = (kind | {"metadata": {"name": name}, "spec": spec} for name, spec in specs.items())
    await manifests.apply(team.api, [*[pool] * bool(types), *tenants])
    await asyncio.sleep(2)


async def add_fixed_nodes(team: teams.Team, count: int) -> None:
    for number in range(count):
        labels = {plugin_resources.INSTANCE_TYPE: karpenter.A100, "kubernetes.io/hostname": f"fixed-{number}"}
        metadata = {"name": f"fixed-{number}", "labels": labels, "annotations": {"kwok.x-k8s.io/node": "fake"}}
        amounts = {"cpu": "96", "memory": "1Ti", "pods": "110", "nvidia.com/gpu": "8"}
        await team.api.create(
            "/api/v1/nodes", {"metadata": metadata, "status": {"allocatable": amounts, "capacity": amounts}}
        )


async def submit(team: teams.Team, name: str, tenant: str, pods: int = 1, kind: str = "", **more: JsonDict) -> None:
    made = work.job(name, pods, labels={names.TENANT: tenant}, **more)
    spec = live.on_plugin(made["spec"]["template"], 8)["spec"]
    del spec["containers"][0]["resources"]["claims"]
    spec["nodeSelector"] = {plugin_resources.INSTANCE_TYPE: kind} if kind else {}
    ignore = {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]}
    made["spec"] |= {"podFailurePolicy": {"rules": [ignore]}, "backoffLimitPerIndex": 0, "maxFailedIndexes": 0}
    await team.apply(made)


async def running(team: teams.Team, name: str) -> list[JsonDict]:
    own = (pod for pod in await team.pods() if pod["metadata"]["labels"]["job-name"] == name)
    return [pod for pod in own if teams.alive(pod) and pod["spec"].get("nodeName")]


async def start(team: teams.Team, name: str, tenant: str, pods: int = 1, kind: str = "", **more: JsonDict) -> float:
    """Submit a Job, and return how long it has waited for its nodes."""
    began = time.monotonic()
    await submit(team, name, tenant, pods, kind, **more)

    async def is_whole() -> bool:
        return len(await running(team, name)) == pods

    await team.until(is_whole, SCALE_S)
    print(f"{name} started after {time.monotonic() - began:.0f} s")
    return time.monotonic() - began


def bought(team: teams.Team) -> int:
    log = team.site.home.parts.parts[karpenter.NAME].log.read_text().splitlines()
    return sum("created nodeclaim" in line and team.name in line for line in log)


def uids(pods: list[JsonDict]) -> set[str]:
    return {pod["metadata"]["uid"] for pod in pods}


async def test_teams_get_nodes_beside_a_lending_limit_and_evict_nobody(team: teams.Team) -> None:
    closed = {"nominal": 8, "borrowingLimit": 0, "lendingLimit": 0}
    await set_up(team, vision={"nominal": 16}, speech={"nominal": 48}, notebooks=closed)
    await start(team, "train", "vision", 4)
    before = uids(await running(team, "train"))
    await start(team, "small", "speech")
    await start(team, "notebook", "notebooks")
    assert uids(await running(team, "train")) == before and bought(team) == 6


async def test_unlent_gpus_of_fixed_nodes_stop_no_purchase(team: teams.Team) -> None:
    """The limit applies only until Karpenter has added a node, so Muster must forget the earlier tests."""
    team.site.stop_muster()
    team.site.home.kubectl("patch", "configmap", saved_state.NAME, "-n", sites.SPACE, "-p", '{"data": null}')
    team.site.start_muster(*OPTIONS)
    await set_up(team, vision={"nominal": 32}, notebooks={"nominal": 8, "lendingLimit": 0})
    await add_fixed_nodes(team, 2)
    await start(team, "first", "vision")
    await start(team, "second", "vision")
    assert bought(team) == 1


async def test_a_burst_gets_only_the_nodes_of_its_limit(team: teams.Team) -> None:
    await set_up(team, vision={"nominal": 16, "borrowingLimit": 0})
    for number in range(10):
        await submit(team, f"trial-{number}", "vision")
    await team.phase("job-trial-0", "Running", within_s=SCALE_S)
    await asyncio.sleep(40)
    assert sum(bool(pod["spec"].get("nodeName")) for pod in await team.pods()) == bought(team) == 2


async def test_a_quota_for_one_model_gets_that_model_from_zero(team: teams.Team) -> None:
    await set_up(team, BOTH, vision={"gpuModel": "h100", "nominal": 16})
    await start(team, "any", "vision")
    assert await team.labels(await running(team, "any"), plugin_resources.INSTANCE_TYPE) == {karpenter.H100}
    assert bought(team) <= 2


async def test_a_gang_takes_the_nodes_of_another_model_that_were_bought_for_it(team: teams.Team) -> None:
    await set_up(team, BOTH)
    hours = {names.EXPECTED_S: "14400"}
    await start(team, "long", "ml", 2, karpenter.H100, annotations=hours)
    await start(team, "first", "ml", 1, karpenter.H100)
    await team.delete(work.BATCH, "jobs", "first")
    await start(team, "train", "ml", 3, annotations=hours)
    assert bought(team) == 5


async def test_the_pod_of_a_dying_node_gets_its_notice(team: teams.Team) -> None:
    await set_up(team)
    await start(team, "train", "ml", 3)
    lost, *kept = await running(team, "train")
    team.kubectl("delete", "node", lost["spec"]["nodeName"], "--wait=false")

    async def is_replaced() -> bool:
        now = uids(await running(team, "train"))
        return len(now) == 3 and now > uids(kept) and not now & uids([lost])

    await team.until(is_replaced, 60)


@pytest.mark.parametrize("pool", ["limit", "fixed"])
async def test_only_the_first_owner_waits_for_a_pool_that_does_not_grow(team: teams.Team, pool: str) -> None:
    await set_up(team, (karpenter.H100,) * (pool == "limit"), 16, owner={"nominal": 16})
    await add_fixed_nodes(team, 2 * (pool == "fixed"))
    kind = karpenter.H100 if pool == "limit" else karpenter.A100
    for number in range(2):
        await start(team, f"loan-{number}", "other", kind=kind)
    assert await start(team, "first", "owner", kind=kind) >= FIRST_NODE_S
    team.site.stop_muster()
    team.site.start_muster(*OPTIONS)
    assert await start(team, "second", "owner", kind=kind) < FIRST_NODE_S
