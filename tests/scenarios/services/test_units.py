"""Prefill and decode, as llm-d, Dynamo and KServe label them, start and yield as one unit."""

import pytest

from tests.scenarios.differential import sites
from tests.scenarios.differential.service_controllers import RECREATE, Controller, Service

pytestmark = pytest.mark.slow

SET, ZONE = "disaggregatedset.x-k8s.io/", "topology.kubernetes.io/zone"
DYNAMO = {"nvidia.com/dynamo-graph-deployment-name": "chat", "nvidia.com/dynamo-worker-hash": "a"}
LABELS = {
    "llm-d": lambda role: {"llm-d.ai/role": role, "llm-d.ai/guide": "chat"},
    "DisaggregatedSet": lambda role: {SET + "name": "chat", SET + "slice": "0", SET + "role": f"my-{role}"},
    "Dynamo": lambda role: DYNAMO | {"nvidia.com/dynamo-component-type": role},
    "Dynamo v1alpha1": lambda role: (
        DYNAMO | {"nvidia.com/dynamo-component-type": "worker", "nvidia.com/dynamo-sub-component-type": role}
    ),
    "KServe": lambda role: {
        "llm-d.ai/role": role,
        "app.kubernetes.io/name": "chat",
        "app.kubernetes.io/part-of": "llminferenceservice",
    },
}


def role(site, name, replicas, gpus, kind="llm-d", **more):
    return site.add_service(Service(name, replicas, gpus, labels=LABELS[kind](name), **more))


def beside(topology, **labels):
    term = {"topologyKey": topology, "labelSelector": {"matchLabels": labels}}
    return {"affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}}


@pytest.mark.regression
@pytest.mark.parametrize("kind", LABELS)
def test_a_unit_waits_whole_and_then_starts_with_what_fits(kind):
    async def play(site):
        first, second = await site.train("first", 1, 8), await site.train("second", 1, 4)
        prefill, decode = role(site, "prefill", 4, 2, kind), role(site, "decode", 1, 8, kind)
        await site.wait_with_restart(400, 350 if kind == "llm-d" else None)
        assert not (prefill.ready() or decode.ready())
        assert all(pod["status"]["conditions"][0]["reason"] == "Unschedulable" for pod in decode.active())
        first.delete()
        await site.wait(30)
        assert (len(prefill.ready()), len(decode.ready()), len(second.running())) == (2, 1, 1)

    sites.run(play, "aa")


@pytest.mark.regression
@pytest.mark.parametrize("topology", [ZONE, "example.com/pod"])
def test_a_unit_that_must_stay_in_one_domain_takes_one_that_holds_it(topology):
    async def play(site):
        for node in map(sites.name_of, site.cluster.of("nodes")):
            site.cluster.patch("nodes", node, {"metadata": {"labels": {"example.com/pod": node[0]}}})
        for node, gpus in (("a0", 8), ("a1", 6), ("c4", 8)):
            site.cluster.bind_foreign(f"busy-{node}", node, gpus)
        spec = beside(topology, **{"llm-d.ai/guide": "chat"})
        prefill, decode = role(site, "prefill", 2, 2, spec=spec), role(site, "decode", 1, 8, spec=spec)
        await site.wait(30)
        assert (sites.zones(prefill), sites.zones(decode)) == ({"b": 2}, {"b": 1})
        assert not site.events("NoGang")

    sites.run(play, "aabbc")


def test_a_role_that_is_scaled_to_zero_blocks_nothing_and_one_without_pods_only_for_minutes():
    async def play(site):
        decode, prefill = role(site, "decode", 0, 8), role(site, "prefill", 1, 2)
        await site.wait(6)
        assert prefill.ready()
        prefill.scale(0)
        await site.wait(60)
        decode.stopped = True
        for each in (decode, prefill):
            each.scale(1)
        await site.wait(280)
        assert not prefill.ready()
        assert "cannot serve until a replica of decode can start" in site.events("GangWaiting", "prefill")[-1]
        await site.wait(40)
        assert prefill.ready()

    sites.run(play, "aa")


@pytest.mark.parametrize(("admitted_s", "starts_s"), [(100, 100), (1000, 300)])
def test_a_role_that_kueue_has_not_admitted_blocks_the_other_only_for_minutes(admitted_s, starts_s):
    async def play(site):
        ours = site.gates()["schedulingGates"]
        gates = {"schedulingGates": [*ours, {"name": "kueue.x-k8s.io/admission"}]}
        service = Service("decode", 1, 8, labels=LABELS["llm-d"]("decode"))
        decode = site.services["decode"] = Controller(site.cluster, service, lambda: gates)
        prefill = role(site, "prefill", 1, 2)
        await site.wait(starts_s - 10)
        assert not prefill.ready()
        for pod in decode.active() if admitted_s == starts_s else ():
            site.cluster.patch("pods", sites.name_of(pod), {"spec": {"schedulingGates": ours}})
        await site.wait(30)
        assert (len(prefill.ready()), len(decode.ready())) == (1, admitted_s == starts_s)

    sites.run(play, "aa")


def test_a_role_that_no_node_can_hold_blocks_the_other_until_it_is_corrected():
    async def play(site):
        prefill, decode = role(site, "prefill", 1, 2), role(site, "decode", 1, 16, strategy=RECREATE)
        await site.wait(400)
        assert not prefill.ready()
        decode.restart(gpus=8)
        await site.wait(40)
        assert prefill.ready()
        assert decode.ready()

    sites.run(play, "aa")


def test_a_role_whose_affinity_needs_the_other_to_run_follows_it():
    async def play(site):
        prefill = role(site, "prefill", 1, 2)
        decode = role(site, "decode", 1, 4, spec=beside(ZONE, gang="prefill"))
        await site.wait(20)
        assert len(sites.zones(prefill) & sites.zones(decode)) == 1

    sites.run(play, "ab")


def test_a_unit_grows_and_shrinks_in_its_zone_on_several_nodes():
    async def play(site):
        prefill, decode = role(site, "prefill", 1, 2), role(site, "decode", 1, 2)
        for count in (1, 2, 4, 2):
            for each in (prefill, decode):
                each.scale(count)
                await site.wait(10)
            assert prefill.nodes() == decode.nodes()
            assert (len(sites.zones(decode)), len(decode.nodes())) == (1, min(count, 2))

    sites.run(play, "aabbcc")


def test_a_rollout_ends_where_there_is_capacity_for_only_one_new_replica():
    async def play(site):
        def labels(name, revision):
            return LABELS["KServe"](name) | {"serving.kserve.io/llmisvc-revision": revision}

        both = {name: site.add_service(Service(name, 1, 8, labels=labels(name, "a"))) for name in ("prefill", "decode")}
        await site.wait(20)
        for name, each in both.items():
            each.restart(labels=labels(name, "b"))
        await site.wait(120)
        assert [len(each.updated()) for each in both.values()] == [1, 1]

    sites.run(play, "aaa")


@pytest.mark.parametrize("restart_s", [None, 6])
def test_a_preempted_unit_frees_all_its_gpus_and_comes_back_whole(restart_s):
    async def play(site):
        site.quota(16)
        prefill, decode = role(site, "prefill", 1, 8), role(site, "decode", 1, 8)
        await site.wait(20)
        urgent = await site.train("urgent", 1, 8, priority=100)
        await site.wait_with_restart(400, restart_s)
        assert (len(urgent.running()), len(site.idle_nodes())) == (1, 1)
        urgent.delete()
        await site.wait(30)
        assert prefill.ready()
        assert decode.ready()
        site.assert_settled()

    sites.run(play, "aa")
