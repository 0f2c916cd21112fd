"""Pods that the real kube-scheduler starts alone also start with Muster's extender or gate, and keep their preferences.

Each case has its own pool of nodes. kube-scheduler without the extender is the oracle: it confirms what the cases expect.
"""

import asyncio
import os
from collections.abc import AsyncIterator, Iterator, Sequence
from dataclasses import replace

import pytest

from scheduler.common.apiserver import paths
from scheduler.core.model import names
from tests.live import audit, sites, teams
from tests.support import rights_cases
from tests.support.mixed_cases import POOL, Item
from tests.support.operator_manifests import template
from tests.support.rights_cases import Case, Node
from tests.testbed import clusters
from tests.testbed.controllers import manifests
from tests.testbed.fleet import presets

SEEDS = [int(seed) for seed in os.environ.get("MUSTER_SEEDS", "").split()] or range(24)
FLEET = presets.Fleet("rights", ((presets.Rack("hgx-h100", 1),),), presets.DEVICE_PLUGIN)
PRIORITIES = {"rights-low": -1, "rights-high": 1000}
LOW, HIGH = PRIORITIES
GATED = {"schedulingGates": [{"name": names.GATE}]}  # on an overloaded machine, a pod can miss the webhook
PREEMPT = "--preempt=execute"

each_batch = pytest.mark.parametrize(
    "cases",
    [
        pytest.param(rights_cases.KNOWN, marks=pytest.mark.regression, id="known"),
        pytest.param(tuple(map(rights_cases.draw, SEEDS)), id="drawn"),
    ],
)


@pytest.fixture(scope="module")
def site(set_up_cluster: clusters.Cluster) -> Iterator[sites.Site]:
    with sites.temporary(set_up_cluster, FLEET) as made:
        made.start((), PREEMPT)
        yield made
        print(audit.replayed(made.audit))


@pytest.fixture
async def others(team: teams.Team) -> AsyncIterator[teams.Team]:
    """A team that does not use Muster."""
    classes = [
        {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": name}, "value": value}
        for name, value in PRIORITIES.items()
    ]
    await manifests.apply(team.api, classes)
    async with teams.Team.open(team.site, team.api, managed=False) as opened:
        yield opened
        for owner in (team, opened):
            await team.api.delete(owner.path("apps/v1", "replicasets"), propagation="Background")
    await team.empty()
    await team.api.request("DELETE", paths.of("v1", "nodes"), params={"labelSelector": POOL})
    await manifests.delete(team.api, classes)


def pod(name: str, app: str, gpus: int, **spec: object) -> Item:
    metadata = {"name": name, "labels": {"app": app}}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata} | template(gpus, **spec)


async def furnish(team: teams.Team, others: teams.Team, drawn: Sequence[Case]) -> list[Case]:
    """Create the nodes and the running pods under names that no other test has, and wait until Muster knows them."""
    *cases, last = (replace(case, name=f"{case.name}-{team.name}") for case in (*drawn, Case("last", (Node(),))))
    for case in cases:
        await asyncio.gather(*(team.api.create(paths.of("v1", "nodes"), node) for node in case.node_items()))
        repulsion = rights_cases.rules(case.name)["apart"]
        [weighted] = repulsion["affinity"]["podAntiAffinity"][rights_cases.PREFERRED]
        weighted["podAffinityTerm"]["namespaceSelector"] = {}
        for index, node in enumerate(case.nodes):
            spec = {"nodeName": f"{case.name}-{index}", "priorityClassName": LOW} | (repulsion if node.repels else {})
            await others.create([pod(f"old-{case.name}-{index}", "old", node.used, **spec)] if node.used else [])

    async def ready() -> bool:
        return not any("not-ready" in str(node["spec"].get("taints")) for node in await team.nodes())

    await team.until(ready)
    await team.api.create(paths.of("v1", "nodes"), *last.node_items())
    await play(team, [last], **GATED)
    return cases


async def submit(owner: teams.Team, case: Case, **spec: object) -> None:
    spec |= {"nodeSelector": {POOL: case.name}, "priorityClassName": HIGH if case.preempts else LOW}
    for rule in case.rules:
        spec |= rights_cases.rules(case.name)[rule]
    if not case.is_service:
        await owner.create(pod(f"{case.name}-{index}", case.name, 1, **spec) for index in range(case.pods))
        return
    each = template(1, **spec) | {"metadata": {"labels": {"app": case.name}}}
    replicas = {"replicas": case.pods, "selector": {"matchLabels": {"app": case.name}}, "template": each}
    await owner.apply(
        {"apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": {"name": case.name}, "spec": replicas}
    )


async def play(owner: teams.Team, cases: Sequence[Case], **spec: object) -> None:
    """Submit the cases, and check that all their pods are bound, to the expected nodes."""
    await asyncio.gather(*(submit(owner, case, **spec) for case in cases))
    wrong: list[str] = []

    async def as_expected() -> bool:
        pods = list(filter(teams.alive, await owner.pods()))
        wrong.clear()
        for case in cases:
            own = [each for each in pods if each["metadata"]["labels"]["app"] == case.name]
            on = tuple(sorted(int(node.rpartition("-")[2]) for each in own if (node := each["spec"].get("nodeName"))))
            if len(on) != case.pods or case.on not in ((), on):
                waits = [each["status"].get("conditions") for each in own if "nodeName" not in each["spec"]]
                wrong.append(f"{case} is on {on}: {waits[:1]}")
        return not wrong

    try:
        await owner.until(as_expected, 45)
    except AssertionError:
        pytest.fail("\n".join(wrong), pytrace=False)


@each_batch
async def test_unmanaged_pods_keep_their_rights_with_the_extender(team, others, cases) -> None:
    packed = Case("packed", (Node(), rights_cases.BEGUN, Node(taint=rights_cases.RELUCTANT, used=5)), 3, on=(1, 1, 1))
    await play(others, await furnish(team, others, (*cases, packed)))
    answers = [each for each in team.site.metrics() if each.name == "muster_extender_answers_total" and each.value]
    assert "400" not in {each.labels["code"] for each in answers}, "kube-scheduler ignores an extender that fails"


@each_batch
async def test_gated_pods_keep_their_rights(team, others, cases) -> None:
    healthy = [case for case in cases if not any(node.failed for node in case.nodes)]
    # Without a constraint, Muster spreads a service only so far that it survives the loss of a node or zone.
    healthy = [replace(case, on=()) if case.is_service and not case.rules else case for case in healthy]
    await play(team, await furnish(team, others, healthy), **GATED)


@each_batch
async def test_kube_scheduler_alone_does_what_the_cases_expect(team, others, cases) -> None:
    team.site.schedule_alone()
    try:
        await play(others, await furnish(team, others, cases))
    finally:
        team.site.schedule()


async def test_unmanaged_pods_keep_their_rights_while_muster_is_down(team, others) -> None:
    cases = await furnish(team, others, rights_cases.KNOWN)
    team.site.stop_muster()
    try:
        await play(others, cases)
    finally:
        team.site.start_muster(PREEMPT)
