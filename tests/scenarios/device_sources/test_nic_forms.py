"""A pod gets the NICs beside its GPUs, in whichever form it requests them and whichever driver publishes them."""

import asyncio
import itertools
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from scheduler.common.apiserver import errors
from scheduler.core.model import names
from scheduler.core.model.machine_models import gpu_models
from scheduler.core.model.resource_slices import node_slices
from scheduler.inputs.cluster import ownership
from scheduler.inputs.node_rules import dynamic_resources
from scheduler.inputs.objects import pod_defaults, pods
from tests.deploy.installation_on_nodes import manuals
from tests.scenarios.device_sources import nic_clusters
from tests.scenarios.device_sources.nic_clusters import DRIVERS, MUSTER, NICS, UNKNOWN, count_pairs, slices_of
from tests.support import scenarios
from tests.support.fleets import exactly
from tests.support.mock_clusters import CLAIMS
from tests.support.real_servers import INDISTINGUISHABLE_WITHOUT_SPEEDS, SERVERS, SRIOV, Port, Server, Slot
from tests.testbed.fleet.vendor_slices import DRANET

pytestmark = pytest.mark.slow

FORMS = yaml.safe_load(Path(__file__).with_name("nic_forms.yaml").read_text())
WITH_RAILS = [name for name, server in SERVERS.items() if server.rails]
HGX, PAIRS = SERVERS["h800-interleaved"], SERVERS["lenovo-sr675-h200-nvl"]


@pytest.fixture
def play(tmp_path, monkeypatch):
    return lambda driver, scene, **settings: nic_clusters.run(tmp_path, monkeypatch, driver, scene, **settings)


def limits(gpus, **spec):
    """Return a pod that was written for the shared RDMA plugin."""
    amounts = {"rdma/ib": "1"} | ({"nvidia.com/gpu": str(gpus)} if gpus else {})
    return {"spec": {"containers": [{"name": "main", "resources": {"limits": amounts}}], **spec}}


async def check_every_form(home, is_rail=lambda name: True):
    """Start pods of one form after another, and empty the node whenever the next one would not fit."""
    for number, (name, form) in enumerate(FORMS.items()):
        size = 2 if name.startswith("two") else 1
        for _ in range(2):
            gpus = [each for each in home.free() if each.is_gpu]
            rails = [each for each in home.free() if not each.is_gpu and is_rail(each.name)]
            if min(len(gpus), len(rails)) < size:
                await home.clear()
        if len(rails) < size:
            continue
        await home.submit(f"p{number}", form)
        containers = home.by_container(f"p{number}-0")
        own_gpus, own_nics = ([each for own in containers for each in own[kind]] for kind in (0, 1))
        assert len(own_gpus) == len(own_nics) == size and set(own_nics) <= set(rails), (name, containers)
        assert sum(count_pairs(*own) for own in containers) == count_pairs(own_gpus, rails), (name, containers)
        if size == 1:  # A larger pod may prefer GPUs with NVLink.
            assert count_pairs(own_gpus, own_nics) == min(1, count_pairs(gpus, rails)), (name, containers)


@pytest.mark.parametrize(("server", "driver"), list(zip(WITH_RAILS, itertools.cycle(DRIVERS))))
def test_each_form_gets_a_rail_on_the_switch_of_its_gpu(play, server, driver):
    async def scene(home):
        is_unclear = server in INDISTINGUISHABLE_WITHOUT_SPEEDS
        await home.add_node("n", slices_of(SERVERS[server], driver, "n"), {names.RAILS: "rail*"} if is_unclear else {})
        await check_every_form(home, lambda name: SERVERS[server].port_of(name).is_rail)

    play(driver, scene)


@pytest.mark.parametrize("seed", range(8))
def test_each_form_gets_a_rail_on_the_switch_of_its_gpu_on_a_random_server(play, seed):
    async def scene(home):
        await home.add_node("n", slices_of(nic_clusters.random_server(seed), DRIVERS[seed % 4], "n"))
        await check_every_form(home)

    play(DRIVERS[seed % 4], scene)


@pytest.mark.parametrize("name", ["aws-p4d", "oci-gb200"])
def test_each_form_gets_a_nic_beside_its_gpu_on_the_slices_of_a_real_node(play, traces, name):
    if not (slices := nic_clusters.captured_slices(traces, name, "n")):
        pytest.skip("the published traces have no slices of real nodes")

    async def scene(home):
        await home.add_node("n", slices)
        await check_every_form(home)

    play(DRANET, scene)


@pytest.mark.parametrize("driver", [DRANET, UNKNOWN])
def test_a_separate_claim_is_counted_across_leaders_and_is_freed_by_preemption(play, driver):
    async def scene(home):
        await home.add_node("n", slices_of(replace(HGX, ports=HGX.ports[1:4]), driver, "n"))
        await home.submit("first", FORMS["separate claims"], 3)
        await home.cluster.restart()
        await home.submit("late", FORMS["separate claims"])
        assert scenarios.running(home.cluster) == {"first"}
        urgent = FORMS["separate claims"] | {"spec": FORMS["separate claims"]["spec"] | {"priority": 100}}
        await home.submit("urgent", urgent)
        await asyncio.sleep(90)
        assert scenarios.running(home.cluster) == {"urgent", "late"}
        assert all(count_pairs(*home.by_container(f"{name}-0")[0]) for name in ("urgent", "late"))

    play(driver, scene)


@pytest.mark.regression
def test_a_claim_for_all_nics_of_a_socket_gets_the_gpus_beside_them(play):
    async def scene(home):
        await home.add_node("n", slices_of(HGX, DRANET, "n"))
        socket = exactly("nics", NICS, 1, "device.attributes['dra.net'].numaNode == 1", allocationMode="All")
        del socket["exactly"]["count"]
        spec = {
            "containers": [{"name": "main", "resources": {"limits": {"nvidia.com/gpu": "4"}}}],
            "resourceClaims": [{"name": "nics", "resourceClaimTemplateName": "socket"}],
        }
        await home.submit("job", {"templates": {"socket": [socket]}, "spec": spec})
        [(gpus, nics)] = home.by_container("job-0")
        assert count_pairs(gpus, nics) == len(nics) == 4

    play(DRANET, scene)


@pytest.mark.parametrize("case", ["all with a virtual interface", "another toleration"])
def test_a_claim_that_muster_could_not_serve_as_written_is_left_to_kube_scheduler(play, case):
    async def scene(home):
        slices = slices_of(SERVERS["b200-one-gpu-unlinked"], DRANET, "n")
        slices[1]["spec"]["devices"].append({"name": "ipvlan", "attributes": {"dra.net/rdma": {"bool": True}}})
        await home.add_node("n", slices)
        more = {"allocationMode": "All"} if case.startswith("all") else {"tolerations": [{"operator": "Exists"}]}
        templates = {"nic": [{"name": "nic", "exactly": {"deviceClassName": NICS, **more}}]}
        await home.submit(
            "job", FORMS["GPU resource beside a claim that no container names"] | {"templates": templates}
        )
        assert not home.cluster.get("pods", "job-0")["spec"].get("schedulingGates")
        assert [row["device"][:3] for row in home.results(home.cluster.of(CLAIMS))] == ["gpu"]

    play(DRANET, scene)


def test_the_resource_of_another_drivers_class_stays_on_a_pod_without_gpu_claims(play):
    async def scene(home):
        await home.add_node("n", slices_of(HGX, SRIOV, "n"))
        for name, more in (("alone", {}), ("plugin", {"amd.com/gpu": "1"})):
            spec = {"containers": [{"name": "main", "resources": {"limits": {"example.com/nic": "1", **more}}}]}
            assert "resourceClaims" not in home.admitted({"metadata": {"name": name}, "spec": spec})["spec"]

    play(SRIOV, scene)


def test_a_pod_whose_nic_resource_the_webhook_has_missed_starts_and_leaves_the_nic_to_kube_scheduler(play):
    async def scene(home):
        await home.add_node("bare", slices_of(HGX, DRANET, "bare")[:1])
        await home.add_node("n", slices_of(HGX, DRANET, "n"))
        home.admitted = lambda pod: pod | {"spec": pod["spec"] | {"schedulingGates": [{"name": names.GATE}]}}
        spec = {
            "containers": [{"name": "main", "resources": {"requests": {"example.com/nic": "1"}}}],
            "resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": "gpu"}],
        }
        await home.submit("job", FORMS["separate claims"] | {"spec": spec})
        assert [(row["pool"], row["device"][:3]) for row in home.results(home.cluster.of(CLAIMS))] == [("n", "gpu")]

    play(DRANET, scene)


@pytest.mark.parametrize("server", [*WITH_RAILS, *range(4)])
def test_pods_of_the_shared_plugin_all_start_and_keep_the_rails_of_their_gpus(play, server):
    server = SERVERS.get(server) or nic_clusters.random_server(server)

    async def scene(home):
        await home.add_node("n", slices_of(server, MUSTER, "n"))
        rails = {each for each in home.free() if not each.is_gpu and server.port_of(each.name).is_rail}
        count = len(server.gpus)
        for sizes in ([count], [0, *[1] * count, 0], [2, 1, count - 3][: count - 1]):
            await home.clear()
            for number, size in enumerate(sizes):
                await home.submit(f"p{number}", limits(size))
                if number == 1:
                    await home.cluster.restart()
            for number, size in enumerate(sizes):
                [(gpus, nics)] = home.by_container(f"p{number}-0")
                assert len(gpus) == size and set(nics) <= rails
                assert len(nics) >= (max(min(size, len(rails)), len(rails) * size // count) if size else len(rails))
                assert count_pairs(gpus, nics) == count_pairs(gpus, rails), (sizes, gpus, nics)
        assert not {"DeviceConflict", "GangInvalid"} & {event["reason"] for event in home.cluster.of("events")}

    play(MUSTER, scene)


@pytest.mark.regression
def test_a_gang_of_the_shared_plugin_spans_different_servers_and_avoids_those_without_nics(play):
    async def scene(home):
        for name, server in (("eight", HGX), ("four", PAIRS), ("none", HGX)):
            slices = slices_of(server, MUSTER, name)
            for spec in (item["spec"] for item in slices if name == "none" and "devices" in item["spec"]):
                spec["devices"] = [each for each in spec["devices"] if not each["name"].startswith("nic")]
            await home.add_node(name, slices)
        await home.submit("job", limits(8), 2)
        given = [home.by_container(f"job-{rank}")[0][1] for rank in range(2)]
        assert sorted((nics[0].node, len(nics)) for nics in given) == [("eight", 8), ("four", 4)]
        await home.submit("late", limits(1))
        assert scenarios.running(home.cluster) == {"job"}

    play(MUSTER, scene)


def test_a_whole_node_of_the_shared_plugin_starts_with_a_link_down_and_a_sidecar(play):
    async def scene(home):
        slices = slices_of(SERVERS["b200-one-gpu-unlinked"], MUSTER, "n")
        down = next(each for item in slices for each in item["spec"].get("devices", ()) if each["name"] == "nic-3")
        down["taints"] = [{"key": "example.com/down", "effect": "NoSchedule"}]
        await home.add_node("n", slices)
        form = limits(8)
        form["spec"]["containers"] += limits(0)["spec"]["containers"]
        await home.submit("job", form)
        (_, own), (_, of_sidecar) = home.by_container("job-0")
        assert sorted(nic.name for nic in own) == [f"nic-{i}" for i in range(8) if i != 3] and own == of_sidecar

    play(MUSTER, scene)


@pytest.mark.parametrize(
    ("driver", "server", "each"),
    [
        (DRANET, "oci-gb200-v3", 2),
        (SRIOV, "oci-gb200-v3", 2),
        (SRIOV, "h20-one-card", 0.5),
        (UNKNOWN, "dell-xe9680", 1),
    ],
)
def test_another_drivers_nics_are_divided_among_the_gpus(play, driver, server, each):
    async def scene(home):
        await home.add_node("n", slices_of(SERVERS[server], driver, "n"))
        await home.submit("job", limits(2), len(SERVERS[server].gpus) // 2)
        given = [home.by_container(pod["metadata"]["name"])[0][1] for pod in home.cluster.pods()]
        assert {len({SERVERS[server].port_of(nic.name) for nic in nics}) for nics in given} == {2 * each}
        assert len({nic for nics in given for nic in nics}) == len(SERVERS[server].gpus) * each

    play(driver, scene)


def test_only_an_administrator_can_have_nics_shared(play):
    async def scene(home):
        await home.add_node("n", slices_of(SERVERS["rtx4090-8"], MUSTER, "n"))
        home.cluster.create(nic_clusters.CLASSES, nic_clusters.live.device_class("unlisted", "nic"))
        form = limits(1, resourceClaims=[{"name": "nics", "resourceClaimTemplateName": "muster-1xgpu-unlisted"}])
        del form["spec"]["containers"][0]["resources"]["limits"]["rdma/ib"]
        for name in ("first", "second"):
            await home.submit(name, form)
        assert scenarios.running(home.cluster) == {"first"}

    play(MUSTER, scene)


@pytest.mark.regression
def test_the_guides_manifest_runs_unchanged(play):
    text = (manuals.ROOT / "deploy/trial/playground/decode.yaml").read_text()
    assert manuals.blocks("docs/guides/devices.md", "A manifest for an RDMA device plugin", "yaml")[0] in text

    async def scene(home):
        await home.add_node("n", slices_of(HGX, MUSTER, "n"))
        spec = yaml.safe_load(text)["spec"]["template"]["spec"]
        home.cluster.patch("nodes", "n", {"metadata": {"labels": spec["nodeSelector"]}})
        await home.submit("decode", {"spec": spec})
        assert count_pairs(*home.by_container("decode-0")[0]) == 2
        [placed] = scenarios.machine(home.cluster).placed_gangs
        assert placed.placement.grants[0].nic_mask.bit_count() == 2, "it has the NICs for itself"

    play(MUSTER, scene)


@pytest.mark.parametrize("driver", [DRANET, UNKNOWN])
@pytest.mark.parametrize("fault", ["slow", "new leader", "refused"])
def test_a_start_that_is_interrupted_between_two_claims_still_pairs_all_devices(play, monkeypatch, driver, fault):
    async def scene(home):
        await home.add_node("n", slices_of(HGX, driver, "n"))
        patch, written = home.cluster.home.api.request, []

        async def request(method, path, *body, **more):
            if method != "GET" and "/resourceclaims/" in path and path.endswith("/status"):
                written.append(path)
                if len(written) == 6:
                    await asyncio.sleep(5)
                    if fault == "refused":
                        raise errors.ApiError(422, "Invalid", "not this time")
            return await patch(method, path, *body, **more)

        monkeypatch.setattr(home.cluster.home.api, "request", request)
        await home.submit("job", FORMS["separate claims"], 4)
        assert len(written) >= 6 and not scenarios.running(home.cluster)
        cache = home.cluster.home.scheduler.cache()
        for pod in (cache.pod_of(each["metadata"]["uid"]) for each in home.cluster.pods()):
            assert len(dynamic_resources.claims_planned_for(pod, cache)) == 2, "its own plan allocates both claims"
        if fault == "new leader":
            await home.cluster.restart()
        await asyncio.sleep(60)
        await home.submit("rest", FORMS["separate claims"], 4)
        given = [home.by_container(pod["metadata"]["name"])[0] for pod in home.cluster.pods()]
        assert [count_pairs(*own) for own in given] == [1] * 8 and len({nics[0] for _, nics in given}) == 8

    play(driver, scene)


def test_muster_binds_a_pod_with_a_separate_claim_itself(play):
    async def scene(home):
        await home.add_node("n", slices_of(HGX, DRANET, "n"))
        form = FORMS["separate claims"]
        await home.submit("job", form | {"spec": form["spec"] | {"schedulerName": names.SCHEDULER}})
        assert count_pairs(*home.by_container("job-0")[0]) == 1

    play(DRANET, scene, bind_pods=True)


def test_pods_that_name_one_claim_for_a_nic_keep_it_until_the_last_has_ended(play):
    async def scene(home):
        await home.add_node("n", slices_of(replace(HGX, ports=HGX.ports[1:2]), DRANET, "n"))
        await home.submit("job", FORMS["GPU resource beside a named claim with alternatives"], 2)
        (first, nics), (second, same) = (home.by_container(f"job-{rank}")[0] for rank in range(2))
        assert nics == same and count_pairs(first + second, nics) == 1
        await home.submit("late", FORMS["separate claims"])
        home.cluster.delete("pods", "job-0", 0)
        await asyncio.sleep(30)
        assert scenarios.running(home.cluster) == {"job"}

    play(DRANET, scene)


def test_a_pod_that_stays_on_the_device_plugin_keeps_the_shared_plugin_too(play):
    async def scene(home):
        other = limits(0)
        other["spec"]["containers"][0]["resources"]["limits"]["amd.com/gpu"] = "1"
        assert "resourceClaims" not in home.admitted({"metadata": {"name": "p"}, **other})["spec"]
        home.cluster.patch("namespaces", "default", {"metadata": {"labels": {names.DEVICE_PLUGIN: "true"}}})
        await asyncio.sleep(1)
        for gpus in (0, 1):
            assert "resourceClaims" not in home.admitted({"metadata": {"name": "p"}, **limits(gpus)})["spec"]

    play(MUSTER, scene)


@pytest.mark.regression
def test_a_pod_of_the_shared_plugin_waits_rather_than_start_without_rails(play):
    async def scene(home):
        machine = SERVERS["rtx4090-8"].published("plain")
        ethernet = replace(machine.nics[0], rdma=False, network="general")
        await home.add_node("plain", node_slices.encode_node_as_slices(replace(machine, nics=(ethernet,))))
        await home.submit("early", limits(1))
        assert not scenarios.running(home.cluster)
        await home.clear()
        await home.add_node("front-end", HGX.muster_slices("front-end", "none"))
        await home.add_node("rails", slices_of(HGX, MUSTER, "rails"))
        await home.submit("gang", limits(8), 2)
        message = scenarios.message(home.cluster, "gang-gang")
        assert not scenarios.running(home.cluster) and "no RDMA NIC" in message
        await home.clear()
        await home.submit("full", limits(8))
        await home.submit("late", limits(1))
        assert scenarios.running(home.cluster) == {"full"}

    play(MUSTER, scene)


@pytest.mark.regression
def test_the_nics_of_a_pod_are_converted_only_if_it_will_run_on_a_node_with_the_driver(play):
    efa, on = "vpc.amazonaws.com/efa", lambda node: {"nodeSelector": {"kubernetes.io/hostname": node}}

    async def scene(home):
        def is_converted(amounts, **more):
            container = {"name": "main", "resources": {"limits": amounts, "requests": amounts}}
            pod = {"metadata": {"name": "p", "namespace": "default"}, "spec": {"containers": [container], **more}}
            admitted, cache = home.admitted(pod), home.cluster.home.scheduler.cache()
            predicted = pod_defaults.applied(pod, cache.pod_defaults("default"))
            assert predicted["spec"].get("resourceClaims") == admitted["spec"].get("resourceClaims")
            assert not ownership.is_stuck_without_claim_conversion(pods.read(admitted), cache)
            return "resourceClaims" in admitted["spec"]

        await home.add_node("gpu", slices_of(HGX, MUSTER, "gpu"))
        others = {"aws.amazon.com/neuron": "16", efa: "8"}, {"example.com/npu": "8", "rdma/ib": "1"}
        assert not any(map(is_converted, others)), "their nodes are scaled to zero"
        assert is_converted({efa: "1"}) and not is_converted({efa: "1"}, **on("cpu"))
        await home.add_node("cpu", [])
        offered = others[0] | others[1]
        home.cluster.patch("nodes", "cpu", {"status": {"allocatable": offered, "capacity": offered}}, "status")
        await asyncio.sleep(5)
        assert not any(map(is_converted, (*others, {efa: "1"}, {"rdma/ib": "1"})))
        assert is_converted({"rdma/ib": "1"}, **on("gpu")) and is_converted({"rdma/ib": "1"}, nodeName="gpu")
        home.cluster.patch("nodes", "cpu", {"spec": {"taints": [{"key": "pool", "effect": "NoSchedule"}]}})
        await asyncio.sleep(5)
        assert is_converted({efa: "1"}) and not is_converted({efa: "1"}, tolerations=[{"operator": "Exists"}])

    play(MUSTER, scene)


@pytest.mark.regression
@pytest.mark.parametrize("size", [1, 3])
def test_a_claim_that_lists_the_card_of_each_gpu_gets_that_of_its_own(play, size):
    slots = [Slot(i, i // 2, f"s{i}") for i in range(4)]
    ports = [Port(f"gpu{i}rdma{j}", 400, slot) for i, slot in enumerate(slots) for j in range(2)]
    tray = Server(gpu_models.GB200_186, slots, ports, islands=[range(4)])
    cards = [
        {
            "name": f"card-{i}",
            **exactly("", NICS, 2, f"device.attributes['dra.net'].ifName.startsWith('gpu{i}')")["exactly"],
        }
        for i in range(4)
    ]
    gpu = {"containers": [{"name": "main", "resources": {"limits": {"nvidia.com/gpu": "1"}}}]}
    form = {
        "templates": {"card": [{"name": "nic", "firstAvailable": cards}]},
        "spec": gpu | {"resourceClaims": [{"name": "nic", "resourceClaimTemplateName": "card"}]},
    }

    async def scene(home):
        await home.add_node("n", slices_of(tray, DRANET, "n"))
        await home.submit("other", {"spec": gpu})
        for number in range(3 // size):
            await home.submit(f"p{number}", form, size)
            for rank in range(size):
                [([own], nics)] = home.by_container(f"p{number}-{rank}")
                assert [nic.root for nic in nics] == [own.root] * 2

    play(DRANET, scene)


def test_the_description_of_a_placement_mentions_shared_nics(play):
    async def scene(home):
        await home.add_node("n", slices_of(PAIRS, MUSTER, "n"))
        await home.add_node("m", slices_of(HGX, MUSTER, "m"))
        for name, gpus, node, words in (
            ("none", 0, "n", "node n, shared NICs"),
            ("shared", 1, "n", "1 device and shared NICs; gpu-"),
            ("own", 1, "m", "2 devices; gpu-"),
        ):
            await home.submit(name, limits(gpus, nodeSelector={"kubernetes.io/hostname": node}))
            events = [each["message"] for each in home.cluster.of("events") if name in each["involvedObject"]["name"]]
            assert words in events[-1] and ("are shared with other pods" in events[-1]) == (name == "shared")

    play(MUSTER, scene)


def test_a_pod_gets_its_rails_and_its_storage_port_from_two_pools_of_the_shared_plugin(play):
    async def scene(home):
        for name in ("nic.muster.dev", "host-nic.muster.dev"):
            home.cluster.delete(nic_clusters.CLASSES, name)
            home.cluster.create(nic_clusters.CLASSES, nic_clusters.CHART[name])
        await home.add_node("n", slices_of(HGX, MUSTER, "n"))
        form = limits(2)
        form["spec"]["containers"][0]["resources"]["limits"]["rdma/storage"] = "1"
        for name in ("first", "second"):
            await home.submit(name, form)
            [(gpus, nics)] = home.by_container(f"{name}-0")
            assert count_pairs(gpus, nics) == 2 and [HGX.port_of(nic.name).is_rail for nic in nics].count(False) == 1

    pools = "rdma/ib=nic.muster.dev:per-gpu,rdma/storage=host-nic.muster.dev:per-gpu"
    play(MUSTER, scene, extended_resources=f"nvidia.com/gpu={MUSTER},{pools}")


@pytest.mark.regression
def test_a_pod_of_the_shared_plugin_keeps_the_nics_beside_its_gpus_that_another_claim_holds(play):
    def asking(amounts):
        return {"spec": {"containers": [{"name": "main", "resources": {"limits": amounts}}]}}

    async def scene(home):
        await home.add_node("n", slices_of(HGX, MUSTER, "n"))
        await home.submit("wide", asking({"nvidia.com/gpu": "2", "vpc.amazonaws.com/efa": "4"}))
        await home.submit("plain", asking({"nvidia.com/gpu": "4"}))
        await home.submit("job", limits(2))
        await home.cluster.restart()
        [(gpus, nics)] = home.by_container("job-0")
        assert count_pairs(gpus, nics) == 2 and len(nics) == 4
        await asyncio.sleep(30)
        held = [
            placed.placement.grants[0].nic_mask.bit_count() for placed in scenarios.machine(home.cluster).placed_gangs
        ]
        assert sorted(held) == [0, 2, 4] and "DeviceConflict" not in {
            each["reason"] for each in home.cluster.of("events")
        }

    play(MUSTER, scene)
