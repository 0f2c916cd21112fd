"""One plan satisfies the rules of a gang's pods with and without devices, and binding harms no other scheduler's pod."""

import asyncio
import os
from dataclasses import replace

import pytest

from scheduler.common.apiserver import client, errors
from scheduler.core.model import names
from scheduler.inputs.objects.volumes import SELECTED_NODE
from scheduler.inputs.workloads import operators, well_known
from tests.support import episodes, mixed_cases, mock_clusters
from tests.support.mixed_cases import HOST, REQUIRED, ZONE, Case, Node, Pod, Rule
from tests.support.scenarios import message, node_of

pytestmark = pytest.mark.slow

SEEDS = [int(seed) for seed in os.environ.get("MUSTER_SEEDS", "").split()] or range(24)
PVCS = "persistentvolumeclaims"
NAMED, GATED = {"schedulerName": names.SCHEDULER}, {"schedulingGates": [{"name": names.GATE}]}
KNOWN = {case.name: case for case in mixed_cases.KNOWN}
in_both_ways = pytest.mark.parametrize("way", [NAMED, GATED], ids=["named", "gated"])


@pytest.fixture
async def cluster(tmp_path, monkeypatch):
    """A cluster without nodes, whose kube-scheduler is silent about pods without a pin."""
    mock_clusters.quiet_scheduler(monkeypatch)
    async with episodes.running_cluster(tmp_path, "", {"bind_pods": True}) as cluster:
        monkeypatch.setattr(type(cluster.server.controllers), "_mark_unschedulable", lambda *_: None)
        cluster.create("storageclasses.storage.k8s.io", {"metadata": {"name": "disks"}, **mixed_cases.DISKS})
        yield cluster


async def furnish(cluster, *cases):
    for case in cases:
        cluster.create(PVCS, case.claim_item("disks"))
        for item in case.node_items():
            cluster.create("nodes", dict(item))
            cluster.patch("nodes", item["metadata"]["name"], {"status": item["status"]}, "status")
    await asyncio.sleep(1)


def submit(cluster, case, way, **spec):
    for index in range(len(case.pods)):
        cluster.create("pods", case.pod_item(index, **way, **spec))


def other(cluster, case, name, pod, **spec):
    """Create a standalone pod in the pool of a case."""
    item = replace(case, pods=(pod,)).pod_item(0, in_gang=False, **spec)
    cluster.create("pods", item | {"metadata": {"name": name, "labels": {"gang": name}}})


def bind(cluster, pod, node):
    cluster.server.objects.bind(
        cluster.target("pods", pod, "binding"), {"target": {"kind": "Node", "name": node}}, "kube"
    )


def selected(claim):
    return (claim["metadata"].get("annotations") or {}).get(SELECTED_NODE)


def provision(cluster):
    for claim in cluster.of(PVCS):
        if selected(claim) and not claim["spec"].get("volumeName"):
            volume = mixed_cases.volume_item(claim, cluster.node(selected(claim))["metadata"]["labels"][ZONE])
            cluster.create("persistentvolumes", volume)
            cluster.patch(PVCS, claim["metadata"]["name"], {"spec": {"volumeName": volume["metadata"]["name"]}})
            cluster.patch(PVCS, claim["metadata"]["name"], {"status": {"phase": "Bound"}}, "status")


def pod_of(cluster, name):
    return cluster.store.get("pods", "default", name)


def is_untouched(cluster, case):
    specs = [pod["spec"] for pod in cluster.pods(case.name)]
    return not case.bound(cluster.pods()) and all(
        each.get("schedulingGates") or NAMED.items() <= each.items() for each in specs
    )


@pytest.mark.parametrize(
    "cases",
    [
        pytest.param(mixed_cases.KNOWN, marks=pytest.mark.regression, id="known"),
        *(pytest.param([*map(mixed_cases.draw, SEEDS[at : at + 12])], id=str(at)) for at in range(0, len(SEEDS), 12)),
    ],
)
async def test_a_gang_starts_exactly_if_brute_force_finds_nodes_for_all_its_pods(cluster, cases):
    await furnish(cluster, *cases)
    for case in cases:
        submit(cluster, case, NAMED)
    for _ in range(6):
        await asyncio.sleep(3)
        provision(cluster)
    wrong = []
    for case in cases:
        bound = case.bound(cluster.pods())
        if not (len(bound) == len(case.pods) and case.order(bound) if bound else case.order() is None):
            wrong.append(f"{case} is on {bound}: {message(cluster, f'gang-{case.name}')}")
    assert not wrong, "\n".join(wrong)


async def test_a_slow_api_server_only_delays_gangs(cluster, monkeypatch):
    send, cases = client.Client.request, mixed_cases.KNOWN

    async def slowly(self, method, path, *more, **options):
        if method != "GET" and "/namespaces/default/" in path:
            await asyncio.sleep(2)
        return await send(self, method, path, *more, **options)

    await furnish(cluster, *cases)
    with monkeypatch.context() as patched:
        patched.setattr(client.Client, "request", slowly)
        for turn in range(30):
            for case in (case for case in cases if turn < len(case.pods)):
                cluster.create("pods", case.pod_item(turn, **NAMED))
            await asyncio.sleep(2)
            provision(cluster)
    for case in cases:
        bound = case.bound(cluster.pods())
        assert len(bound) == len(case.pods) and case.order(bound) if bound else case.order() is None, case


@pytest.mark.regression
async def test_workers_wait_for_a_slow_kube_scheduler_but_do_not_block_their_gpus_forever(cluster):
    await furnish(cluster, case := KNOWN["fullzone"])
    submit(cluster, case, GATED)
    await asyncio.sleep(60)
    [term] = pod_of(cluster, "fullzone-0")["spec"]["affinity"]["nodeAffinity"][REQUIRED]["nodeSelectorTerms"]
    assert term["matchExpressions"] == [{"key": ZONE, "operator": "In", "values": ["fullzone-b"]}]
    assert [each["values"] for each in term["matchFields"]] == [["fullzone-2"], ["fullzone-3"]]
    assert not case.bound(cluster.pods()) and "kube-scheduler to bind pod fullzone-0" in message(
        cluster, "gang-fullzone"
    )
    await asyncio.sleep(300)
    assert not list(cluster.home.scheduler.loop.machine.placed_gangs)
    await cluster.restart()
    await asyncio.sleep(10)
    assert not case.bound(cluster.pods())
    bind(cluster, "fullzone-0", "fullzone-4")
    await asyncio.sleep(5)
    assert sorted(case.bound(cluster.pods()).values()) == [2, 3, 4]


@in_both_ways
async def test_a_gang_whose_head_has_no_node_in_its_zone_requests_one_and_withholds_nothing(cluster, way):
    case = replace(KNOWN["fullzone"], nodes=mixed_cases.CPU_ZONE)
    await furnish(cluster, case)
    other(cluster, case, "service", Pod("", 1, 1), **way)
    await asyncio.sleep(1)
    submit(cluster, case, way, priority=9)
    await asyncio.sleep(900)
    other(cluster, case, "job", Pod("", 1, 8), **way)
    await asyncio.sleep(10)
    assert is_untouched(cluster, case) and node_of(cluster, "service") and node_of(cluster, "job")
    for name in ("service", "job"):
        cluster.delete("pods", name)
    await asyncio.sleep(90)
    assert "not together with its 1 pod without devices: 4 CPUs" in message(cluster, "gang-fullzone")
    assert [pod["status"]["conditions"][0]["reason"] for pod in cluster.pods()] == ["Unschedulable"] * 3
    cluster.patch("nodes", "fullzone-1", {"status": {"allocatable": {"cpu": "18"}}}, "status")
    await asyncio.sleep(5)
    if way is GATED:
        bind(cluster, "fullzone-0", "fullzone-1")
        await asyncio.sleep(5)
    assert sorted(case.bound(cluster.pods()).values()) == [0, 1, 1]


@pytest.mark.parametrize("rules", [(), (Rule("podAffinity", ZONE),)], ids=["free", "tied"])
async def test_a_preemption_frees_the_node_of_the_head_too(cluster, monkeypatch, rules):
    monkeypatch.setattr(mock_clusters, "END_S", 30.0)
    case = Case("g", (Node("a"), Node("b"), Node("b")), (Pod("head", 12, 0, rules), Pod("worker", 12, 8, rules)))
    await furnish(cluster, case)
    for number in range(3):
        other(cluster, case, f"low{number}", Pod("", 12, 8), **NAMED)
    await asyncio.sleep(5)
    submit(cluster, case, NAMED, priority=9)
    await asyncio.sleep(60)
    bound = case.bound(cluster.pods())
    assert len(bound) == 2 and case.order(bound) and len(cluster.pods()) == 3


@in_both_ways
@pytest.mark.parametrize(("gpus", "denied"), [pytest.param(8, 0, marks=pytest.mark.regression), (0, 0), (0, 1)])
async def test_a_policy_that_denies_one_role_starts_no_pod(cluster, monkeypatch, way, gpus, denied):
    send, case = client.Client._send, Case("g", mixed_cases.TWO_ZONES, (Pod("master", 2, gpus), Pod("worker", 1, 8)))

    async def policy(self, method, path, *more):
        if method != "GET" and path.removesuffix("/binding").endswith(f"/pods/g-{denied}"):
            raise errors.ApiError(422, "Invalid", "the label cost is missing")
        return await send(self, method, path, *more)

    await furnish(cluster, case)
    with monkeypatch.context() as denying:
        denying.setattr(client.Client, "_send", policy)
        submit(cluster, case, way)
        await asyncio.sleep(45)
        assert is_untouched(cluster, case) and not list(cluster.home.scheduler.loop.machine.placed_gangs)
        assert "the label cost is missing" in message(cluster, "gang-g")
    await asyncio.sleep(70)
    assert not is_untouched(cluster, case)


@pytest.mark.parametrize("name", ["cpuzone", "volume"])
async def test_a_head_with_rules_waits_for_workers_that_are_created_slowly(cluster, name):
    await furnish(cluster, case := KNOWN[name])
    for index, pause_s in enumerate((20, 20, 3)):
        assert is_untouched(cluster, case) and not selected(cluster.of(PVCS)[0])
        cluster.create("pods", case.pod_item(index, **NAMED))
        await asyncio.sleep(pause_s)
    provision(cluster)
    await asyncio.sleep(3)
    assert case.order(case.bound(cluster.pods()))


async def test_other_gangs_leave_a_launcher_its_cpus_while_it_waits_for_its_worker(cluster):
    launcher = Pod("launcher", 8, rules=(Rule("podAffinity", HOST, "worker"),))
    await furnish(cluster, case := Case("g", (Node("a"),), (launcher, Pod("worker", 4, 4))))
    cluster.server.controllers._bind = lambda _: ""
    submit(cluster, case, GATED)
    await asyncio.sleep(2)
    other(cluster, case, "later", Pod("", 8, 4), **NAMED)
    await asyncio.sleep(20)
    assert pod_of(cluster, "g-0")["spec"]["schedulingGates"] and not node_of(cluster, "later")
    cluster.delete("pods", "g-0")
    await asyncio.sleep(5)
    assert node_of(cluster, "later")


async def test_a_head_is_not_bound_while_a_competitor_may_take_the_node_of_a_worker(cluster):
    await furnish(cluster, case := KNOWN["zone"])
    other(cluster, case, "notebook", Pod("", 1, 1))
    submit(cluster, case, NAMED)
    await asyncio.sleep(5)
    assert is_untouched(cluster, case)
    machine = cluster.home.scheduler.loop.machine
    bind(
        cluster,
        "notebook",
        machine.snapshot.topology.nodes[machine.placed_gangs["default/gang-zone"].placement.nodes[0]].name,
    )
    await asyncio.sleep(20)
    assert case.order(case.bound(cluster.pods()))


async def test_an_optional_pod_that_fits_nowhere_does_not_block_its_gang(cluster):
    head, *workers = KNOWN["zone"].pods
    await furnish(cluster, case := replace(KNOWN["zone"], pods=(replace(head, cpus=99), *workers)))
    for item in (case.pod_item(index, **NAMED) for index in range(3)):
        item["metadata"]["annotations"][names.MIN_MEMBER] = "1"
        cluster.create("pods", item)
    await asyncio.sleep(5)
    assert case.bound(cluster.pods()).keys() == {1, 2}


async def with_head_ahead(cluster, case, owned=True, **spec):
    """Have the head of a gang on two zones ungated for zone b, and return a function that creates a head."""

    def create(index):
        item = case.pod_item(index, **GATED, **(spec if index == 0 else {}))
        if owned:
            item["metadata"]["ownerReferences"] = [cluster.controller("example.com/v1", "Training", case.name)]
        cluster.create("pods", item)

    await furnish(cluster, case)
    cluster.taint(f"{case.name}-0", mock_clusters.CORDONED, True)
    for index in range(3):
        create(index)
    await asyncio.sleep(5)
    assert zones_of_head(cluster, case) == [f"{case.name}-b"]
    cluster.taint(f"{case.name}-0", mock_clusters.CORDONED, False)
    return lambda: create(0)


def zones_of_head(cluster, case):
    [term] = pod_of(cluster, f"{case.name}-0")["spec"]["affinity"]["nodeAffinity"][REQUIRED]["nodeSelectorTerms"]
    return term["matchExpressions"][-1]["values"]


@pytest.mark.parametrize(
    "loss", [pytest.param("service", marks=pytest.mark.regression), "cordon", "removal", "unbound", "busy cluster"]
)
async def test_a_head_whose_workers_have_lost_its_zone_is_replaced(cluster, loss):
    recreate = await with_head_ahead(cluster, case := KNOWN["zone"])
    if loss == "service":
        other(cluster, case, "service", Pod("", 1, 8), nodeName="zone-3")
    elif loss == "removal":
        cluster.remove("zone-3")
    else:
        cluster.taint("zone-3", mock_clusters.CORDONED, True)
    if loss == "busy cluster":
        other(cluster, case, "job", Pod("", 1, 8), nodeName="zone-0")
    await asyncio.sleep(2)
    if loss == "unbound":
        cluster.taint("zone-2", mock_clusters.CORDONED, True)
        refusal = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}
        refusal["message"] = "0/4 nodes are available: 2 node(s) were unschedulable."
        cluster.patch("pods", "zone-0", {"status": {"conditions": [refusal]}}, "status")
    else:
        bind(cluster, "zone-0", "zone-2")
    await asyncio.sleep(340)
    assert pod_of(cluster, "zone-0") is None and len(cluster.pods("zone")) == 2
    recreate()
    cluster.delete("pods", "job")
    await asyncio.sleep(15)
    assert zones_of_head(cluster, case) == ["zone-a"]
    bind(cluster, "zone-0", "zone-0")
    await asyncio.sleep(5)
    assert sorted(case.bound(cluster.pods()).values()) == [0, 0, 1]


@pytest.mark.parametrize("why", ["brief loss", "no controller", "all zones are full", "its own affinity"])
async def test_a_head_stays_if_its_gang_would_not_gain(cluster, why):
    term = {"matchExpressions": [{"key": ZONE, "operator": "In", "values": ["zone-b"]}]}
    spec = {"affinity": {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [term]}}}} if "affinity" in why else {}
    await with_head_ahead(cluster, case := KNOWN["zone"], owned=why != "no controller", **spec)
    other(cluster, case, "job", Pod("", 1, 8), nodeName="zone-3")
    if why == "all zones are full":
        other(cluster, case, "service", Pod("", 1, 8), nodeName="zone-0")
    await asyncio.sleep(2)
    bind(cluster, "zone-0", "zone-2")
    await asyncio.sleep(200 if why == "brief loss" else 700)
    if why == "no controller":
        assert "helps only if that pod is recreated" in message(cluster, "gang-zone")
    cluster.delete("pods", "job")
    await asyncio.sleep(200)
    assert sorted(case.bound(cluster.pods()).values()) == [2, 2, 3]


@pytest.mark.parametrize("head", ["new", "old", "without retries"])
async def test_a_head_with_state_is_replaced_only_while_it_has_nothing_to_lose(cluster, monkeypatch, head):
    if head == "without retries":
        monkeypatch.setattr(well_known, "ONE_ATTEMPT", ("Training",))
    await with_head_ahead(cluster, case := KNOWN["zone"])
    identity = cluster.home.scheduler.loop.cache.gangs.gang_of(("default", "zone-0"))
    monkeypatch.setattr(type(operators.of(identity)), "keeps_companions", True)
    other(cluster, case, "service", Pod("", 1, 8), nodeName="zone-3")
    other(cluster, case, "job", Pod("", 1, 8), nodeName="zone-0")
    await asyncio.sleep(2)
    bind(cluster, "zone-0", "zone-2")
    await asyncio.sleep(1900 if head == "old" else 60)
    cluster.delete("pods", "job")
    await asyncio.sleep(400)
    assert (pod_of(cluster, "zone-0") is None) == (head == "new")


ONE = Case("one", (Node("a"),), (Pod("train", 12, 8),))
WITH_DISK = replace(ONE, pods=(Pod("train", 12, 8, mounts=True),))


@pytest.mark.regression
@pytest.mark.parametrize("competitor", ["is bound", "stays pending", "fits too", "selects other nodes"])
async def test_a_pending_pod_of_another_scheduler_gets_its_turn_first(cluster, competitor):
    await furnish(cluster, ONE)
    spec = {"nodeSelector": {HOST: "other"}} if competitor == "selects other nodes" else {}
    other(cluster, ONE, "etl", Pod("", 4 if competitor == "fits too" else 8), **spec)
    submit(cluster, ONE, NAMED, priority=9)
    await asyncio.sleep(11 if competitor in ("is bound", "stays pending") else 1)
    assert bool(node_of(cluster, "one-0")) == (competitor in ("fits too", "selects other nodes"))
    if competitor == "is bound":
        bind(cluster, "etl", "one-0")
    await asyncio.sleep(10)
    assert bool(node_of(cluster, "one-0")) == (competitor != "is bound")


@pytest.mark.regression
@pytest.mark.parametrize("shown_by", ["pod", "claim"])
async def test_a_node_that_kube_scheduler_has_promised_is_not_taken(cluster, shown_by):
    await furnish(cluster, ONE)
    other(cluster, ONE, "notebook", Pod("", 1, 1, mounts=True))
    await asyncio.sleep(1)
    if shown_by == "pod":
        cluster.patch("pods", "notebook", {"status": {"nominatedNodeName": "one-0"}}, "status")
    else:
        cluster.patch(PVCS, "one", {"metadata": {"annotations": {SELECTED_NODE: "one-0"}}})
    await asyncio.sleep(1)
    submit(cluster, ONE, NAMED, priority=9)
    await asyncio.sleep(60)
    assert not node_of(cluster, "one-0") and "lacks" in message(cluster, "gang-one")
    cluster.delete("pods", "notebook")
    await asyncio.sleep(3)
    assert node_of(cluster, "one-0")


@pytest.mark.regression
async def test_a_pod_holds_its_node_during_provisioning_once_it_has_no_other(cluster):
    await furnish(cluster, case := replace(WITH_DISK, nodes=(Node("a"), Node("a"))))
    submit(cluster, case, NAMED)
    await asyncio.sleep(5)
    chosen = selected(cluster.of(PVCS)[0])
    assert not node_of(cluster, "one-0") and pod_of(cluster, "one-0")["status"]["nominatedNodeName"] == chosen
    other(cluster, case, "etl", Pod("", 8), nodeName=({"one-0", "one-1"} - {chosen}).pop())
    await asyncio.sleep(2)
    assert node_of(cluster, "one-0") == chosen


@pytest.mark.parametrize("comes", [True, False])
async def test_a_bound_pod_asks_for_its_volume_again_and_does_not_hold_its_gpus_forever(cluster, comes):
    kubelet = cluster._kubelet
    cluster._kubelet = lambda pod: "deletionTimestamp" in pod["metadata"] and kubelet(pod)
    await furnish(cluster, WITH_DISK)
    submit(cluster, WITH_DISK, NAMED)
    await asyncio.sleep(5)
    cluster.patch(PVCS, "one", {"metadata": {"annotations": {SELECTED_NODE: None}}})
    await cluster.restart()
    await asyncio.sleep(25)
    assert node_of(cluster, "one-0") == selected(cluster.of(PVCS)[0]) == "one-0"
    if comes:
        provision(cluster)
    await asyncio.sleep(620)
    assert bool(cluster.pods()) == comes
    assert any("no volume was provisioned" in event["message"] for event in cluster.of("events")) != comes


@pytest.mark.regression
async def test_pods_without_devices_get_a_free_node_by_priority_and_then_by_age(cluster):
    await furnish(cluster, ONE)
    for name in ("runs", "old", "low1", "low2", "high", "low3"):
        other(cluster, ONE, name, Pod("", 12), priority=int(name == "high"), **NAMED)
        await asyncio.sleep(1.3)
    for ending, starting in (("runs", "high"), ("high", "old")):
        cluster.delete("pods", ending, 0)
        other(cluster, ONE, f"after-{ending}", Pod("", 12), **NAMED)
        await asyncio.sleep(6)
        assert [pod["metadata"]["name"] for pod in cluster.pods() if pod["spec"].get("nodeName")] == [starting]


@pytest.mark.regression
async def test_replicas_without_devices_are_spread_by_default(cluster):
    await furnish(
        cluster, case := Case("web", tuple(Node("a", 0, cpus) for cpus in (64, 16, 16)), (Pod("web", 1),) * 3)
    )
    for index in range(3):
        item = case.pod_item(index, in_gang=False, **NAMED)
        item["metadata"]["ownerReferences"] = [cluster.controller("apps/v1", "ReplicaSet", "web")]
        cluster.create("pods", item)
    await asyncio.sleep(3)
    assert sorted(case.bound(cluster.pods()).values()) == [0, 1, 2]
