"""Muster binds the pods with `schedulerName: muster` itself, and takes over the checks of kube-scheduler."""

import asyncio

import pytest

from scheduler.common.apiserver import client, errors
from scheduler.controller.writer import pod_binder
from scheduler.core.model import names
from scheduler.inputs.objects.volumes import SELECTED_NODE
from tests.scenarios.device_plugin import plugin_clusters
from tests.support import direct_binding, episodes, live, mock_clusters, scenarios, volumes
from tests.support.cluster_nodes import HOSTNAME
from tests.support.scenarios import last_event, message, node_of, nodes, nodes_of

pytestmark = pytest.mark.slow

PLUGIN, CLAIMS = plugin_clusters.fleet(3), "hgx-h100=3"
PVCS = "persistentvolumeclaims"
on_claims = pytest.mark.parametrize("fleet", [CLAIMS])
on_both = pytest.mark.parametrize("fleet", [PLUGIN, CLAIMS])


@pytest.fixture
def fleet():
    return PLUGIN


@pytest.fixture
async def cluster(tmp_path, monkeypatch, fleet):
    """Three nodes with 10 CPUs each."""
    mock_clusters.quiet_scheduler(monkeypatch)
    direct_binding.name_muster(monkeypatch)
    async with episodes.running_cluster(tmp_path, fleet, {}) as cluster:
        for name in nodes(cluster):
            cluster.patch("nodes", name, {"status": {"allocatable": {"cpu": "10"}}}, "status")
        await asyncio.sleep(1)
        yield cluster


@pytest.fixture
def pod_requests(monkeypatch):
    """The method and path of each request of the scheduler about a single pod."""
    sent, send = [], client.Client._send

    async def noted(self, method, path, *more):
        if "/pods/" in path:
            sent.append(f"{method} {path.partition('/pods/')[2]}" + " (dry run)" * ({"dryRun": "All"} in more))
        return await send(self, method, path, *more)

    monkeypatch.setattr(client.Client, "_send", noted)
    return sent


def add(cluster, name, size=0, gpus=8, cpu=1, **spec):
    """Create a pod. With a `size`, it is in the gang that stands before the hyphen in its name."""
    gang, role = name.partition("-")[0], "worker" if gpus else "launcher"
    pod = live.pod(name, gang, size, f"gpus-{gpus}", role=role) if size else live.pod(name, claim=f"gpus-{gpus}")
    if not gpus:
        del pod["spec"]["resourceClaims"]
    elif not cluster.of("resourceslices.resource.k8s.io"):
        live.on_plugin(pod, gpus)
    pod["metadata"]["labels"] = {"gang": gang, "role": role}
    pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] = str(cpu)
    pod["spec"] |= spec
    cluster.create("pods", pod)


def occupy(cluster, node, cpu=10):
    add(cluster, f"web-{node}", gpus=0, cpu=cpu, nodeName=node, schedulingGates=[])


def scheduled(cluster, name):
    conditions = cluster.store.get("pods", "default", name)["status"].get("conditions") or ()
    return next((each for each in conditions if each["type"] == "PodScheduled"), {})


def term(kind, role):
    rule = {"labelSelector": {"matchLabels": {"role": role}}, "topologyKey": HOSTNAME}
    return {kind: {"requiredDuringSchedulingIgnoredDuringExecution": [rule]}}


def selected(cluster, claim):
    return (cluster.store.get(PVCS, "default", claim)["metadata"].get("annotations") or {}).get(SELECTED_NODE)


def provision(cluster, claim):
    there = {"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [selected(cluster, claim)]}]}
    spec = {
        "claimRef": {"namespace": "default", "name": claim},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [there]}},
    }
    cluster.create("persistentvolumes", {"metadata": {"name": claim}, "spec": spec})
    cluster.patch(PVCS, claim, {"spec": {"volumeName": claim}})
    cluster.patch(PVCS, claim, {"status": {"phase": "Bound"}}, "status")


@on_both
@pytest.mark.proof
async def test_a_pod_takes_one_request_and_gets_no_gate_or_pin(cluster, pod_requests):
    add(cluster, "g-0", 2)
    await asyncio.sleep(5)
    assert not pod_requests
    add(cluster, "g-1", 2)
    await asyncio.sleep(15)
    assert sorted(pod_requests) == ["POST g-0/binding", "POST g-1/binding"]
    for rank, pod in enumerate(cluster.pods("g")):
        assert pod["spec"]["nodeName"] and "affinity" not in pod["spec"]
        assert pod["metadata"]["annotations"][names.PLANNED_RANK] == str(rank)
        assert pod["metadata"]["labels"][names.GANG] == "gang-g"
    for claim in cluster.of(mock_clusters.CLAIMS):
        assert [user["uid"] for user in claim["status"]["reservedFor"]] == [
            claim["metadata"]["ownerReferences"][0]["uid"]
        ]
    assert not cluster.home.scheduler.loop.cache.plans.assumed


async def test_an_older_api_server_gets_the_labels_first(cluster, pod_requests, monkeypatch):
    monkeypatch.setattr(pod_binder, "BINDING_LABELS_MIN_VERSION", (2, 0))
    await cluster.restart()
    add(cluster, "one")
    await asyncio.sleep(5)
    assert pod_requests == ["PATCH one", "POST one/binding"] and node_of(cluster, "one")


async def test_a_real_gate_of_muster_is_removed_and_another_one_is_respected(cluster):
    ours, theirs = {"name": names.GATE}, {"name": "example.com/later"}
    pod = live.on_plugin(live.pod("one"), 8)
    pod["spec"] |= {"schedulerName": names.SCHEDULER, "schedulingGates": [ours, theirs]}
    cluster.server.objects.create.__wrapped__(
        cluster.server.objects,
        cluster.target("pods"),
        pod | {"metadata": {"name": "one", "labels": {"gang": ""}}},
        "user",
    )
    await asyncio.sleep(5)
    assert not node_of(cluster, "one")
    cluster.patch("pods", "one", {"spec": {"schedulingGates": [ours]}})
    await asyncio.sleep(5)
    assert node_of(cluster, "one")


@pytest.mark.proof
async def test_nothing_is_bound_unless_binding_is_enabled(cluster):
    cluster.settings["bind_pods"] = False
    await cluster.restart()
    for name, size, gpus in (("g-0", 2, 8), ("g-1", 2, 0), ("one", 0, 8), ("plain", 0, 0)):
        add(cluster, name, size, gpus)
    await asyncio.sleep(60)
    assert not scenarios.running(cluster)
    texts = message(cluster, "gang-g"), *(last_event(cluster, name, "GangInvalid") for name in ("one", "plain"))
    assert all("set the chart value bindPods=true" in text for text in texts), texts
    assert all(scheduled(cluster, pod["metadata"]["name"]).get("reason") != "Unschedulable" for pod in cluster.pods())


async def test_a_gang_that_needs_nodes_is_unschedulable_and_its_launcher_waits_with_it(cluster):
    for name in "ab":
        add(cluster, name)
    await asyncio.sleep(2)
    for name, gpus in (("g-launcher", 0), ("g-0", 8), ("g-1", 8)):
        add(cluster, name, 3, gpus)
    await asyncio.sleep(60)
    assert not any(nodes_of(cluster, "g"))
    assert scheduled(cluster, "g-0")["reason"] == "Unschedulable" and "gate" not in scheduled(cluster, "g-0")["message"]
    cluster.delete("pods", "a")
    await asyncio.sleep(10)
    assert all(nodes_of(cluster, "g")) and scheduled(cluster, "g-0")["status"] == "True"


@pytest.mark.proof
async def test_no_gpu_is_taken_while_the_launcher_has_no_node(cluster, pod_requests):
    add(cluster, "g-launcher", 2, 0, nodeSelector={"pool": "cpu"})
    add(cluster, "g-0", 2)
    await asyncio.sleep(60)
    assert sorted(pod_requests) == [
        "PATCH g-0/status",
        "PATCH g-launcher/status",
        "POST g-0/binding (dry run)",
        "POST g-launcher/binding (dry run)",
    ]
    assert scheduled(cluster, "g-launcher")["reason"] == "Unschedulable"
    assert "Muster says: no schedulable node with pool=cpu" in message(cluster, "gang-g")
    cluster.patch("nodes", nodes(cluster)[1], {"metadata": {"labels": {"pool": "cpu"}}})
    await asyncio.sleep(10)
    assert node_of(cluster, "g-launcher") == nodes(cluster)[1] and node_of(cluster, "g-0")


@pytest.mark.parametrize("kind", ["podAffinity", "podAntiAffinity"])
@pytest.mark.parametrize("of_launcher", [True, False])
async def test_affinity_between_launcher_and_worker_holds(cluster, kind, of_launcher):
    for node in nodes(cluster)[1:] if kind == "podAntiAffinity" else ():
        occupy(cluster, node, 1)
    add(cluster, "g-launcher", 2, 0, affinity=term(kind, "worker") if of_launcher else {})
    for pod in cluster.pods("web"):
        cluster.patch("pods", pod["metadata"]["name"], {"metadata": {"labels": {"role": None}}})
    add(cluster, "g-0", 2, affinity={} if of_launcher else term(kind, "launcher"))
    await asyncio.sleep(30)
    assert all(nodes_of(cluster, "g")) and len(set(nodes_of(cluster, "g"))) == (1 if kind == "podAffinity" else 2)


SPREAD = {"maxSkew": 1, "topologyKey": HOSTNAME, "whenUnsatisfiable": "DoNotSchedule"}
ONE_PER_NODE = {
    "cpu": {"cpu": 6},
    "port": {"containers": [{"name": "main", "image": "test", "ports": [{"containerPort": 80, "hostPort": 80}]}]},
    "anti-affinity": {"affinity": term("podAntiAffinity", "launcher")},
    "spread": {"topologySpreadConstraints": [SPREAD | {"labelSelector": {"matchLabels": {"gang": "p"}}}]},
}


@pytest.mark.parametrize("rule", ONE_PER_NODE)
async def test_pods_without_devices_count_each_other_before_the_api_shows_them_bound(cluster, rule):
    cluster.taint(nodes(cluster)[0], mock_clusters.SERVICE, True)
    await asyncio.sleep(1)
    for number in range(4):
        add(cluster, f"p-{number}", gpus=0, **ONE_PER_NODE[rule])
    await asyncio.sleep(15)
    assert sorted(nodes_of(cluster, "p")) == ["", "", *nodes(cluster)[1:]]


async def test_other_pods_are_not_preempted_and_count_until_they_have_terminated(cluster, monkeypatch):
    monkeypatch.setattr(mock_clusters, "END_S", 25.0)
    for node in nodes(cluster):
        occupy(cluster, node)
    for name in ("g-0", "g-1"):
        add(cluster, name, 2, 4, priority=9)
    await asyncio.sleep(40)
    assert "are not preempted for pods with schedulerName: muster" in message(cluster, "gang-g")
    cluster.delete("pods", f"web-{nodes(cluster)[1]}")
    await asyncio.sleep(20)
    assert not any(nodes_of(cluster, "g"))
    await asyncio.sleep(10)
    assert nodes_of(cluster, "g") == [nodes(cluster)[1]] * 2


@pytest.mark.parametrize("fault", ["cordon", "cpu"])
@on_both
async def test_a_node_that_is_lost_while_the_plan_is_written_gets_no_pod(cluster, monkeypatch, fault):
    records, lost = type(cluster.home.scheduler.loop.executor.writer.records), []
    write = records.write

    async def slow(self, gang, plan):
        if not lost:
            lost.append(plan.pods[1].node)
            occupy(cluster, lost[0]) if fault == "cpu" else cluster.taint(lost[0], mock_clusters.CORDONED, True)
            await asyncio.sleep(1)
        return await write(self, gang, plan)

    monkeypatch.setattr(records, "write", slow)
    for name in ("g-0", "g-1"):
        add(cluster, name, 2)
    await asyncio.sleep(30)
    assert sorted([*nodes_of(cluster, "g"), *lost]) == nodes(cluster)


@pytest.mark.proof
async def test_no_pod_is_bound_before_all_volumes_are_provisioned(cluster):
    volumes.disk_class(cluster, volumes.EBS)
    for name in ("g-0", "g-1"):
        add(cluster, name, 2, volumes=volumes.claim(cluster, name))
    await asyncio.sleep(5)
    provision(cluster, "g-0")
    await asyncio.sleep(15)
    assert not any(nodes_of(cluster, "g")) and "PersistentVolumeClaim g-1 has its volume" in message(cluster, "gang-g")
    failed = selected(cluster, "g-1")
    cluster.patch(PVCS, "g-1", {"metadata": {"annotations": {SELECTED_NODE: None}}})
    await asyncio.sleep(15)
    assert selected(cluster, "g-1") not in (None, failed)
    await cluster.restart()
    await asyncio.sleep(5)
    provision(cluster, "g-1")
    await asyncio.sleep(5)
    assert nodes_of(cluster, "g") == [selected(cluster, "g-0"), selected(cluster, "g-1")]


@pytest.mark.parametrize("gpus", [0, 8])
async def test_a_new_volume_is_provisioned_where_a_bound_one_is(cluster, gpus):
    volumes.disk_class(cluster, volumes.EBS)
    [bound] = (await volumes.disk(cluster, "old", nodes(cluster)[2], key=HOSTNAME))["volumes"]
    add(cluster, "one", gpus=gpus, volumes=[bound | {"name": "old"}, *volumes.claim(cluster, "new")])
    await asyncio.sleep(7)
    assert bool(node_of(cluster, "one")) == bool(gpus), "a planned pod holds its only possible node"
    provision(cluster, "new")
    await asyncio.sleep(2)
    assert node_of(cluster, "one") == nodes(cluster)[2]


@on_claims
async def test_what_only_kube_scheduler_can_do_is_refused_with_the_remedy(cluster):
    await volumes.local_disks(cluster.home, 0)
    other = {"selectors": [{"cel": {"expression": "device.driver == 'other.example.com'"}}]}
    other["extendedResourceName"] = "example.com/fpga"
    cluster.create("deviceclasses.resource.k8s.io", {"metadata": {"name": "other"}, "spec": other})
    await cluster.home.create(live.template("other", 1, "other"))
    await asyncio.sleep(1)
    own, foreign = ({"name": name, "resourceClaimTemplateName": name} for name in ("one", "other"))
    add(cluster, "disk", volumes=volumes.claim(cluster, "data"))
    add(cluster, "foreign", resourceClaims=[foreign])
    add(cluster, "mixed", resourceClaims=[own, foreign])
    add(
        cluster,
        "limit",
        gpus=0,
        containers=[{"name": "a", "image": "a", "resources": {"limits": {"example.com/fpga": "1"}}}],
    )
    await asyncio.sleep(30)
    assert not scenarios.running(cluster)
    for name, words in {
        "disk": "spec.volumeName",
        "foreign": "allocates",
        "mixed": "allocates",
        "limit": "DeviceClass other",
    }.items():
        text = last_event(cluster, name, "GangInvalid")
        assert words in text and "recreate the pod without that schedulerName" in text, name


@on_claims
async def test_a_shared_claim_is_reserved_for_each_of_its_pods(cluster):
    cluster.create(mock_clusters.CLAIMS, {"metadata": {"name": "all"}, "spec": live.template("", 8)["spec"]["spec"]})
    for name, size in (("g-0", 2), ("g-1", 2), ("g-guest", 0)):
        add(cluster, name, size, cpu=3, resourceClaims=[{"name": "devices", "resourceClaimName": "all"}])
        await asyncio.sleep(5)
    [claim] = cluster.of(mock_clusters.CLAIMS)
    assert sorted(user["name"] for user in claim["status"]["reservedFor"]) == ["g-0", "g-1", "g-guest"]
    assert set(nodes_of(cluster, "g")) == {claim["status"]["allocation"]["devices"]["results"][0]["pool"]}


@on_both
@pytest.mark.parametrize("is_taken", [pytest.param(False, marks=pytest.mark.proof), True])
async def test_a_new_leader_completes_a_gang_that_was_bound_in_part(cluster, monkeypatch, is_taken):
    bind, planned = pod_binder.PodBinder._bind_pod, {}

    async def only_first(self, pod, place, whole):
        planned[pod.name] = place.node
        await (asyncio.Event().wait() if place.rank else bind(self, pod, place, whole))

    with monkeypatch.context() as dying:
        dying.setattr(pod_binder.PodBinder, "_bind_pod", only_first)
        for name in ("g-0", "g-1"):
            add(cluster, name, 2)
        await asyncio.sleep(3)
        await cluster.home.stop()
    assert nodes_of(cluster, "g") == [planned["g-0"], ""]
    if is_taken:
        occupy(cluster, planned["g-1"])
        [planned["g-1"]] = set(nodes(cluster)) - set(planned.values())
    await cluster.home.start(**cluster.settings)
    await asyncio.sleep(10)
    assert nodes_of(cluster, "g") == [planned["g-0"], planned["g-1"]]


@on_both
async def test_a_pod_whose_binding_failed_moves_if_its_node_has_filled(cluster, monkeypatch):
    bind, lost = pod_binder.PodBinder._bind_pod, []

    async def failing(self, pod, place, whole):
        if place.rank and not lost:
            lost.append(place.node)
            occupy(cluster, place.node)
            raise errors.ApiError(500, "InternalError", "try again")
        await bind(self, pod, place, whole)

    monkeypatch.setattr(pod_binder.PodBinder, "_bind_pod", failing)
    for name in ("g-0", "g-1"):
        add(cluster, name, 2)
    await asyncio.sleep(60)
    assert sorted([*nodes_of(cluster, "g"), *lost]) == nodes(cluster)


@on_claims
async def test_a_gang_that_may_not_be_bound_keeps_no_devices(cluster, monkeypatch):
    async def forbidden(*_):
        raise errors.ApiError(403, "Forbidden", "cannot create resource pods/binding")

    monkeypatch.setattr(pod_binder.PodBinder, "_bind_pod", forbidden)
    for name in ("g-0", "g-1"):
        add(cluster, name, 2)
    await asyncio.sleep(12)
    assert not await cluster.home.claims() and not cluster.home.scheduler.loop.cache.plans.assumed
    assert any("cannot create resource pods/binding" in event["message"] for event in cluster.of("events"))


async def test_the_replacement_of_a_rejected_pod_goes_to_another_node(cluster):
    plugin_clusters.reject(cluster, 1, "UnexpectedAdmissionError")
    cluster.submit(plugin_clusters.gang("g", "job", 2))
    await asyncio.sleep(30)
    assert sorted(pod["spec"]["nodeName"] for pod in cluster.pods("g")) == nodes(cluster)
    assert scenarios.count_running(cluster, "g") == 2


@pytest.mark.regression
async def test_a_pod_without_devices_tries_other_nodes_if_its_volume_is_not_provisioned(cluster):
    volumes.disk_class(cluster, volumes.EBS)
    add(cluster, "one", gpus=0, volumes=volumes.claim(cluster, "data"))
    tried = []
    for _ in range(6):
        await asyncio.sleep(10)
        tried.append(selected(cluster, "data"))
        cluster.patch(PVCS, "data", {"metadata": {"annotations": {SELECTED_NODE: None}}})
    assert sorted(tried) == sorted(nodes(cluster) * 2)


@pytest.mark.regression
@pytest.mark.parametrize("finalizers", [[], ["example.com/tracking"]])
async def test_a_gang_that_loses_a_pod_while_it_waits_for_volumes_is_not_bound_in_part(cluster, finalizers):
    volumes.disk_class(cluster, volumes.EBS)
    add(cluster, "g-0", 2)
    add(cluster, "g-1", 2, volumes=volumes.claim(cluster, "data"))
    cluster.patch("pods", "g-1", {"metadata": {"finalizers": finalizers}})
    await asyncio.sleep(5)
    cluster.delete("pods", "g-1")
    await asyncio.sleep(3)
    provision(cluster, "data")
    await asyncio.sleep(5)
    assert not node_of(cluster, "g-0")
    add(cluster, "g-2", 2)
    await asyncio.sleep(15)
    assert node_of(cluster, "g-0") and node_of(cluster, "g-2")


@pytest.mark.regression
async def test_pods_without_requests_do_not_pile_up_on_one_node(cluster):
    for number in range(3):
        add(cluster, f"p-{number}", gpus=0, cpu=0)
    await asyncio.sleep(10)
    assert sorted(nodes_of(cluster, "p")) == nodes(cluster)
