"""Muster beside the real kube-scheduler: as the oracle for whole gangs, and as a competitor for nodes.

The oracle gets copies of a gang's pods in an unmanaged namespace. Each copy requests a resource that only the node of
its original has, so kube-scheduler binds all of them exactly if it accepts those nodes.
"""

import asyncio
import base64
import contextlib
import functools
import os
import re
import ssl
import time
from collections.abc import AsyncIterator, Iterator, Sequence
from dataclasses import replace

import pytest
from aiohttp import web

from scheduler.common.apiserver import errors, paths
from scheduler.controller.writer import status_reasons
from scheduler.core.model import names, reasons
from scheduler.inputs.objects.volumes import SELECTED_NODE
from tests.live import audit, doomed, sites, teams
from tests.support import mixed_cases, volumes
from tests.support.mixed_cases import ZONE, Case, Item, Node, Pod
from tests.testbed import clusters
from tests.testbed.controllers import manifests
from tests.testbed.fleet import presets
from tests.testbed.machine import ports

SEEDS = [int(seed) for seed in os.environ.get("MUSTER_SEEDS", "").split()] or range(32)
FLEET = presets.Fleet("plugin", ((presets.Rack("hgx-h100", 1),),), presets.DEVICE_PLUGIN)
NAMED = {"schedulerName": names.SCHEDULER}
GATED = {"schedulingGates": [{"name": names.GATE}]}  # on an overloaded machine, a pod can miss the webhook
PVCS, ADMISSION = "persistentvolumeclaims", "admissionregistration.k8s.io/v1"
WAITS = re.compile(
    "|".join((*(f"^{reason.value}: " for reason in reasons.Reason), status_reasons.WAITS_FOR_NODES, "capacity for pod"))
)
BATCH = 8
"""Seeds on the cluster at a time. Each brings about ten nodes."""
FEW = (*(case for case in mixed_cases.KNOWN if case.name in ("zone", "apart")), *map(mixed_cases.draw, SEEDS[:3]))
BATCHES = {"known": mixed_cases.KNOWN} | {
    f"from{SEEDS[at]}": tuple(map(mixed_cases.draw, SEEDS[at : at + BATCH])) for at in range(0, len(SEEDS), BATCH)
}
ROUNDS = [pytest.param(2, marks=pytest.mark.regression), 50]


@pytest.fixture(scope="module")
def site(set_up_cluster: clusters.Cluster) -> Iterator[sites.Site]:
    with sites.temporary(set_up_cluster, FLEET) as made:
        made.start((), "--bind-pods")
        yield made
        print(audit.replayed(made.audit))


@pytest.fixture
async def others(team: teams.Team) -> AsyncIterator[teams.Team]:
    """A team that does not use Muster. The StorageClass and the PriorityClass have the name of the other team."""
    high = {
        "apiVersion": "scheduling.k8s.io/v1",
        "kind": "PriorityClass",
        "metadata": {"name": team.name},
        "value": 1000,
    }
    async with (
        applied(team, volumes.storage("StorageClass", team.name, **mixed_cases.DISKS), high),
        doomed.may_bind(team),
        teams.Team.open(team.site, team.api, managed=False) as opened,
    ):
        yield opened
    await team.empty()
    await team.api.request("DELETE", paths.of("v1", "nodes"), params={"labelSelector": mixed_cases.POOL})


@contextlib.asynccontextmanager
async def applied(team: teams.Team, *items: Item) -> AsyncIterator[None]:
    await manifests.apply(team.api, list(items))
    try:
        yield
    finally:
        await manifests.delete(team.api, list(items))


async def furnish(team: teams.Team, others: teams.Team, cases: Sequence[Case]) -> list[Case]:
    """Create the nodes and claims of the cases, under names that no other test has."""
    cases = [replace(case, name=f"{case.name}{team.name.removeprefix('team')}") for case in cases]
    for case in cases:
        await asyncio.gather(*(team.api.create(paths.of("v1", "nodes"), node) for node in case.node_items()))
        for owner in (team, others) if any(pod.mounts for pod in case.pods) else ():
            await owner.apply(case.claim_item(team.name))

    async def schedulable() -> bool:
        return not any(node["spec"].get("taints") for node in await team.nodes())

    await team.until(schedulable)
    return cases


def selected(claim: Item) -> str:
    return claim["metadata"].get("annotations", {}).get(SELECTED_NODE, "")


async def provision(team: teams.Team) -> None:
    """Do what a storage driver does."""
    for claim in await team.list("v1", PVCS):
        if selected(claim) and not claim["spec"].get("volumeName"):
            node = await team.api.get(paths.of("v1", "nodes", name=selected(claim)))
            with contextlib.suppress(errors.AlreadyExists):
                volume = mixed_cases.volume_item(claim, node["metadata"]["labels"][ZONE])
                await team.api.create(paths.of("v1", "persistentvolumes"), volume)


@contextlib.asynccontextmanager
async def slow_server(team: teams.Team, delay_s: float) -> AsyncIterator[None]:
    """Have the API server take `delay_s` for each write in the team's namespace, whoever sends it."""

    async def review(request: web.BaseRequest) -> web.Response:
        asked = await request.json()
        await asyncio.sleep(delay_s)
        return web.json_response(
            asked | {"request": None, "response": {"uid": asked["request"]["uid"], "allowed": True}}
        )

    async def is_slow() -> bool:
        began = time.monotonic()
        await team.api.create(team.path("v1", "configmaps"), {"metadata": {"name": "probe"}}, dryRun="All")
        return time.monotonic() - began >= delay_s

    authority, port, runner = team.site.home.authority, ports.one(), web.ServerRunner(web.Server(review))
    pair, tls = authority.issue("slow", ("127.0.0.1",)), ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(pair.cert, pair.key)
    hook = {
        "name": "slow.example.com",
        "clientConfig": {
            "url": f"https://127.0.0.1:{port}",
            "caBundle": base64.b64encode(authority.ca.read_bytes()).decode(),
        },
        "rules": [
            {
                "apiGroups": ["*"],
                "apiVersions": ["*"],
                "operations": ["CREATE", "UPDATE"],
                "resources": ["*/*"],
                "scope": "Namespaced",
            }
        ],
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": team.name}},
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "failurePolicy": "Ignore",
    }
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", port, ssl_context=tls).start()
        async with applied(team, admission("ValidatingWebhookConfiguration", team, webhooks=[hook])):
            await team.until(is_slow)
            yield
    finally:
        await runner.cleanup()


def admission(kind: str, team: teams.Team, **fields: object) -> Item:
    return {"apiVersion": ADMISSION, "kind": kind, "metadata": {"name": team.name}, **fields}


def is_held(pod: Item) -> bool:
    spec = pod["spec"]
    return "nodeName" not in spec and bool(spec.get("schedulingGates") or spec["schedulerName"] == names.SCHEDULER)


def is_answered(pod: Item) -> bool:
    given = [condition.get("reason") for condition in pod["status"].get("conditions", ())]
    return "nodeName" in pod["spec"] or "Unschedulable" in given


async def answered(team: teams.Team) -> list[Item]:
    """Wait until kube-scheduler has bound or refused each pod."""

    async def ask() -> list[Item]:
        pods = await team.pods()
        return pods if all(map(is_answered, pods)) else []

    return await team.until(ask)


async def messages(team: teams.Team) -> dict[str, str]:
    records = await team.list(names.API_VERSION, names.PLURAL)
    statuses = {each["metadata"]["name"].removeprefix("gang-"): each.get("status", {}) for each in records}
    return {name: f"{status.get('reason')}: {status.get('message')}" for name, status in statuses.items()}


async def settle(team: teams.Team, starting: Sequence[Case], waiting: Sequence[Case] = ()) -> list[Item]:
    """Provision volumes until the `starting` gangs are bound whole and the others have a reason to wait."""
    late: list[str] = []

    async def ask() -> list[Item]:
        await asyncio.sleep(len(late) / 10)  # these lists take processor time from the schedulers
        await provision(team)
        told, pods = await messages(team), await team.pods()
        unsettled = [case for case in starting if len(case.bound(pods)) < len(case.pods)]
        unsettled += [case for case in waiting if not (WAITS.search(told.get(case.name, "")) or case.bound(pods))]
        late[:] = (f"{case.name} is on {case.bound(pods)}: {told.get(case.name)}" for case in unsettled)
        return [] if late else pods

    try:
        return await team.until(ask, 90)
    except AssertionError:
        pytest.fail("\n".join(late), pytrace=False)


@pytest.mark.parametrize(
    ("drawn", "delay_s"),
    [
        pytest.param(FEW, 0, marks=pytest.mark.proof, id="few"),
        *(pytest.param(cases, 2, id=f"delayed-{name}") for name, cases in BATCHES.items()),
        *(pytest.param(cases, 0, id=f"prompt-{name}") for name, cases in BATCHES.items()),
    ],
)
async def test_gangs_start_whole_and_only_where_kube_scheduler_agrees(team, others, drawn, delay_s) -> None:
    cases = await furnish(
        team, others, [replace(case, name=way + case.name) for case in drawn for way in ("gated", "named")]
    )
    starting = [case for case in cases if case.order() is not None]
    waiting = [case for case in cases if case not in starting]
    async with slow_server(team, delay_s) if delay_s else contextlib.nullcontext():
        ways = ((case, NAMED if case.name.startswith("named") else GATED) for case in cases)
        await asyncio.gather(
            *(team.create([case.pod_item(at, **way) for at in range(len(case.pods))]) for case, way in ways)
        )
        pods = await settle(team, starting, waiting)
    for case in waiting:
        workers = [
            pod for pod in pods if pod["metadata"]["labels"].items() >= {"gang": case.name, "role": "worker"}.items()
        ]
        assert all(map(is_held, workers)) and not case.bound(pods), f"{case} has started in part"
    await team.empty()

    for case in starting:
        nodes = case.bound(pods)
        await others.create(case.pod_item(at, in_gang=False, on=nodes[at]) for at in case.order(nodes) or nodes)
    await settle(others, starting)
    print(f"{len(starting)} gangs started where kube-scheduler agrees, and {len(waiting)} that can't fit have no pod")


def rounds_of(count: int, *pods: Pod) -> list[Case]:
    return [Case(f"round{number}", (Node("a"),), pods) for number in range(count)]


async def passed_over(team: teams.Team, cases: Sequence[Case], index: int, note: str = "") -> None:
    """Wait until Muster has bound pod `index` of each case, or has reported that it has not."""

    async def ask() -> bool:
        events = (each for each in await team.list("v1", "events") if note in each.get("message", ""))
        seen = {each["involvedObject"]["name"] for each in events}
        seen |= {pod["metadata"]["name"] for pod in await team.pods() if "nodeName" in pod["spec"]}
        return all(f"{case.name}-{index}" in seen for case in cases)

    await team.until(ask, 60)


@pytest.mark.parametrize("rounds", ROUNDS)
async def test_the_end_of_a_pod_does_not_give_its_node_to_both_schedulers(team, others, rounds) -> None:
    cases = await furnish(team, others, rounds_of(rounds, Pod("ends", 12, 8), Pod("next", 12, 8), Pod("etl", 8)))
    await team.create(case.pod_item(0, False, **NAMED) for case in cases)
    await team.bound(rounds)
    await team.create(case.pod_item(1, False, **NAMED) for case in cases)
    await others.create(case.pod_item(2, False) for case in cases)
    await answered(others)
    await passed_over(team, cases, 1)

    async def successors(case: Case) -> dict[int, int]:
        return case.bound(
            [await team.get("v1", "pods", f"{case.name}-1"), await others.get("v1", "pods", f"{case.name}-2")]
        )

    for case in cases:
        await team.api.patch(team.path("v1", "pods", f"{case.name}-0", "status"), {"status": {"phase": "Succeeded"}})
        await team.until(functools.partial(successors, case))
    assert [len(await successors(case)) for case in cases] == [1] * rounds
    await others.empty()
    await team.bound(rounds)  # Pods that have succeeded do not count.


async def all_selected(team: teams.Team) -> bool:
    return all(map(selected, await team.list("v1", PVCS)))


@pytest.mark.floor
@pytest.mark.parametrize("rounds", ROUNDS)
async def test_a_node_is_not_taken_while_kube_scheduler_waits_for_a_volume(team, others, rounds) -> None:
    cases = await furnish(team, others, rounds_of(rounds, Pod("notebook", 1, 1, mounts=True), Pod("train", 1, 8)))
    await others.create(case.pod_item(0, False) for case in cases)
    await team.until(functools.partial(all_selected, others))
    await team.create(case.pod_item(1, False, priorityClassName=team.name, **NAMED) for case in cases)
    await passed_over(team, cases, 1)
    await provision(others)
    await others.bound(rounds)
    assert all(map(is_held, await team.pods()))


async def test_a_pod_keeps_its_node_while_its_own_volume_is_provisioned(team, others) -> None:
    [case] = await furnish(team, others, rounds_of(1, Pod("train", 12, 8, mounts=True), Pod("etl", 8)))
    await team.create([case.pod_item(0, False, priorityClassName=team.name, **NAMED)])
    await team.until(functools.partial(all_selected, team))
    await team.bound(1)
    await others.create([case.pod_item(1, False)])
    assert not case.bound(await answered(others))


@pytest.mark.parametrize(("gpus", "denied"), [(8, "master"), (0, "worker")])
async def test_a_new_policy_that_denies_one_role_starts_no_pod(team, others, gpus, denied) -> None:
    case = Case(team.name, (Node("a"),) * 3, (Pod("master", 1, gpus), Pod("worker", 1, 8), Pod("worker", 1, 8)))
    await team.create(map(case.pod_item, range(3)))
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE", "UPDATE"], "resources": ["pods"]}
    policy = {
        "matchConstraints": {"objectSelector": {"matchLabels": {"gang": case.name}}, "resourceRules": [rule]},
        "validations": [
            {"expression": f"object.metadata.labels.role != '{denied}'", "message": "it has no cost centre"}
        ],
    }

    async def denies() -> bool:
        try:
            await team.api.patch(team.path("v1", "pods", f"{case.name}-{int(denied == 'worker')}"), {}, dryRun="All")
        except errors.ApiError:
            return True
        return False

    async def reported() -> bool:
        return "it has no cost centre" in (await messages(team)).get(case.name, "")

    binding = admission(
        "ValidatingAdmissionPolicyBinding", team, spec={"policyName": team.name, "validationActions": ["Deny"]}
    )
    async with applied(team, admission("ValidatingAdmissionPolicy", team, spec=policy), binding):
        await team.until(denies)
        for node in case.node_items():
            await team.api.create(paths.of("v1", "nodes"), node)
        await team.until(reported)
        assert all(map(is_held, await team.pods()))
    await team.bound(3)
