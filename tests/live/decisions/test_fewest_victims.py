"""With one tenant and workloads of independent pods, Muster evicts no more pods than the real kube-scheduler.

A seed fills three nodes through Muster, and then submits one urgent pod. kube-scheduler, which has no extender here, gets
the same pod beside copies of the others on the same nodes, in an unmanaged namespace.

The pods are seconds old: where fewer pods would lose much more work, Muster saves the work instead.
"""

import asyncio
import functools
import os
import random
from collections import Counter
from collections.abc import AsyncIterator, Iterator

import pytest

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import names
from tests.live import audit, sites, teams
from tests.support.mixed_cases import GPU
from tests.support.operator_manifests import template
from tests.testbed import clusters
from tests.testbed.controllers import manifests
from tests.testbed.fleet import presets

SEEDS = [int(seed) for seed in os.environ.get("MUSTER_SEEDS", "").split()] or range(30)
IN_CI = 6
"""The seed in which many small pods of a low priority once seemed cheaper than two of the next."""
FLEET = presets.Fleet("victims", ((presets.Rack("hgx-h100", 3),),), presets.DEVICE_PLUGIN)
PRIORITIES = {"victims-low": 0, "victims-middle": 10, "victims-urgent": 1000}
LOW, MIDDLE, URGENT = PRIORITIES
GATED = {"schedulingGates": [{"name": names.GATE}]}  # on an overloaded machine, a pod can miss the webhook


@pytest.fixture(scope="module")
def site(set_up_cluster: clusters.Cluster) -> Iterator[sites.Site]:
    with sites.temporary(set_up_cluster, FLEET) as made:
        made.start((), "--preempt=execute")
        made.schedule_alone()
        yield made
        print(audit.replayed(made.audit))


@pytest.fixture
async def control(team: teams.Team) -> AsyncIterator[teams.Team]:
    """A team without Muster. Only the urgent pod preempts, because nothing recreates this team's victims."""
    classes = [
        {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": name}, "value": value}
        | ({} if name == URGENT else {"preemptionPolicy": "Never"})
        for name, value in PRIORITIES.items()
    ]
    await manifests.apply(team.api, classes)
    async with teams.Team.open(team.site, team.api, managed=False) as opened:
        yield opened
    await delete_deployments(team)
    await manifests.delete(team.api, classes)


async def delete_deployments(team: teams.Team) -> None:
    await team.api.delete(team.path("apps/v1", "deployments"), propagation="Background")


def pod(name: str, gpus: int, priority: str, **spec: object) -> JsonDict:
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}} | template(
        gpus, priorityClassName=priority, **spec
    )


def gpus_of(item: JsonDict) -> int:
    return int(item["spec"]["containers"][0]["resources"]["limits"][GPU])


def workload(kind: str, name: str, pods: int, gpus: int, priority: str) -> JsonDict:
    """Return a Deployment, a Job with more completions than pods, or a Job whose minimum is one pod."""
    each = template(gpus, priorityClassName=priority, **GATED) | {"metadata": {"labels": {"app": name}}}
    if kind == "service":
        spec = {"replicas": pods, "selector": {"matchLabels": {"app": name}}, "template": each}
        return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}
    each["spec"]["restartPolicy"] = "Never"
    spec = {"parallelism": pods, "completions": 100 if kind == "sweep" else pods, "completionMode": "Indexed"}
    metadata = {"name": name, "annotations": {names.MIN_MEMBER: "1"} if kind == "elastic" else {}}
    return {
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": metadata,
        "spec": spec | {"backoffLimit": 100, "template": each},
    }


async def fill(team: teams.Team, dice: random.Random, gpus: int) -> dict[str, JsonDict]:
    """Submit workloads until no node has `gpus` free GPUs, and return their pods."""
    nodes, bound = [node["metadata"]["name"] for node in await team.nodes()], {}
    priorities = dice.choice([(LOW,), (LOW, MIDDLE)])
    while True:
        free = Counter(dict.fromkeys(nodes, 8))
        for each in bound.values():
            free[each["spec"]["nodeName"]] -= gpus_of(each)
        if max(free.values()) < gpus:
            return bound
        size = dice.choice([size for size in (1, 1, 2, 2, 4) if size <= max(free.values())])
        pods = min(dice.randint(1, 6), sum(left // size for left in free.values()))
        kind, priority = dice.choice(["pods", "service", "sweep", "elastic", "elastic"]), dice.choice(priorities)
        name = f"{kind}{len(bound)}"
        if kind == "pods":
            await team.create(pod(f"{name}-{index}", size, priority, **GATED) for index in range(pods))
        else:
            await team.apply(workload(kind, name, pods, size, priority))
        bound = await team.bound(len(bound) + pods)


async def is_bound(team: teams.Team, name: str) -> bool:
    return "nodeName" in (await team.get("v1", "pods", name))["spec"]


async def victims_of(team: teams.Team, urgent: JsonDict) -> set[str]:
    """Start the urgent pod, and return the pods that were evicted for it."""

    async def alive() -> set[str]:
        return {each["metadata"]["name"] for each in await team.pods() if teams.alive(each)}

    before = await alive()
    await team.create([urgent])
    await team.until(functools.partial(is_bound, team, "urgent"))
    await asyncio.sleep(0.5)  # for evictions that the start did not wait for
    return before - await alive()


@pytest.mark.parametrize(
    "seed", [pytest.param(seed, marks=[pytest.mark.regression] * (seed == IN_CI)) for seed in SEEDS]
)
async def test_muster_evicts_no_more_pods_than_kube_scheduler(team: teams.Team, control: teams.Team, seed: int) -> None:
    dice = random.Random(seed)
    gpus = dice.choice([1, 2, 3, 4, 8])
    running = await fill(team, dice, min(gpus, dice.randint(1, 3)))
    layout = {
        name: (each["spec"]["nodeName"], gpus_of(each), each["spec"]["priorityClassName"])
        for name, each in running.items()
    }
    ours = await victims_of(team, pod("urgent", gpus, URGENT, **GATED))
    await delete_deployments(team)
    await team.empty()

    by_age = sorted(running, key=lambda name: running[name]["metadata"]["creationTimestamp"])
    await control.create(pod(name, *layout[name][1:], nodeName=layout[name][0]) for name in by_age)
    theirs = await victims_of(control, pod("urgent", gpus, URGENT))
    print(f"seed {seed}: for {gpus} GPUs, Muster evicted {sorted(ours)}, and kube-scheduler {sorted(theirs)}")
    assert 0 < len(ours) <= len(theirs), str(layout)
