"""Most pods of a cluster ask nothing of Muster. They are counted exactly, and no change has all of them looked at."""

import asyncio
import random
import tracemalloc
from dataclasses import replace

import pytest

from benchmarks.cluster import still
from scheduler.common.apiserver import client, paths, watch
from scheduler.core.gang import events
from scheduler.core.gang.capacity import foreign_pods
from scheduler.core.model import fabrics, names
from scheduler.core.model.machine_models import catalog
from scheduler.core.snapshot import snapshots, topologies
from scheduler.inputs.cluster import caches, informer_store
from scheduler.programs.service.loop import decisions, usage_updates
from tests.testbed.fleet import presets

KINDS = {kind.name: kind for kind in caches.KINDS}


@pytest.fixture
def cluster():
    made = still.Cluster(presets.read("hgx-h100=2"))
    for number in range(40):
        made.pod(f"web-{number}", 0, made.names()[number % 2], bound=True)
    return made


def used_cpus(loop):
    snapshot = loop.machine.snapshot
    return (snapshots.empty(snapshot.topology).cpu_free - snapshot.cpu_free).sum() / 1000


async def test_a_list_is_never_in_memory_as_a_whole(cluster, monkeypatch):
    monkeypatch.setattr(client, "PAGE", 10)
    table = still.Table({still.PODS: cluster.items[still.PODS] * 10})
    watched = informer_store.InformerStore(table, (KINDS["pods"],), lambda _: None)
    tracemalloc.start()
    running = asyncio.create_task(watched.run())
    try:
        await watched.wait_synced(still.SYNC_S)
        _, projected = tracemalloc.get_traced_memory()
        await table.list(still.PODS)
        _, whole = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
    assert len(watched["pods"]) == 40 and projected < whole / 4


@pytest.mark.usefixtures("virtual_time")
@pytest.mark.parametrize(
    ("page_s", "breaks", "synced"), [(20, 0, True), (20, 1, True), (20, 99, False), (300, 0, False)]
)
async def test_a_long_list_is_waited_for_while_it_advances(cluster, monkeypatch, page_s, breaks, synced):
    failures = [TimeoutError] * breaks

    class Slow(still.Table):
        async def pages(self, path, **params):
            async for page in super().pages(path):
                yield page
                await asyncio.sleep(page_s)
                if failures:
                    raise failures.pop()

    monkeypatch.setattr(client, "PAGE", 2)
    watched = informer_store.InformerStore(Slow(cluster.items), (KINDS["pods"],), lambda _: None)
    running = asyncio.create_task(watched.run())
    [outcome] = await asyncio.gather(watched.wait_synced(120), return_exceptions=True)
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    assert watched.synced if synced else " s: pods: " in str(outcome)


async def test_pods_may_end_while_a_new_leader_counts_them(cluster, monkeypatch):
    decide, first, last = decisions.Decisions.decide, cluster.items[still.PODS][0], cluster.items[still.PODS][-1]

    def deciding(core, event, now):
        if isinstance(event, events.Occupied) and event.holder == "pod/uid-web-0":
            for pod in (first, last):
                asyncio.get_running_loop().call_soon(core.cache.store._note, KINDS["pods"], watch.Deleted(pod))
        assert getattr(event, "holder", "") != "pod/uid-web-39", "no other task has run since the first pod"
        decide(core, event, now)

    monkeypatch.setattr(usage_updates, "CROWD", 5)
    monkeypatch.setattr(decisions.Decisions, "decide", deciding)
    async with still.scheduler(cluster, 0) as scheduler:
        assert used_cpus(scheduler.loop) == 38


async def test_pods_that_end_together_have_the_queue_served_once(cluster, monkeypatch):
    decide, decided = decisions.Decisions.decide, []
    monkeypatch.setattr(decisions.Decisions, "decide", lambda *call: decided.append(type(call[1])) or decide(*call))
    async with still.scheduler(cluster, 0) as scheduler:
        for pod in cluster.items[still.PODS][:30]:
            scheduler.loop.cache.store._note(KINDS["pods"], watch.Deleted(pod))
        scheduler.loop.turn()
        assert used_cpus(scheduler.loop) == 10 and decided.count(events.Vacated) == 1


async def test_a_change_for_all_gangs_leaves_other_pods_alone(cluster):
    cluster.pod("train", 8)
    [namespace] = cluster.items[paths.of("v1", "namespaces")]
    async with still.scheduler(cluster, 0) as scheduler:
        cache = scheduler.loop.cache
        namespace["metadata"]["labels"] = {names.MANAGED: "true"}
        cache.store._note(KINDS["namespaces"], watch.Changed(namespace))
        cache.gangs.mark_all()
        assert list(cache.pending.gangs) == ["ml/pod-train"]


def some_fleet(chance):
    nodes = {
        name: replace(
            catalog.build_node_of_model("hgx-h100", name),
            cpu_milli=chance.choice([4000, 64000]),
            resources=(("disk", 3),),
        )
        for name in sorted(chance.sample("abcde", 4))
    }
    return topologies.compile_topology(fabrics.build_from_domain_paths(nodes, dict.fromkeys(nodes, ()), ()))


def some_use(chance):
    plain = snapshots.Grant(0, cpu_milli=chance.choice([0, 1500]), resources=chance.choice([(), (("disk", 1),)]))
    claim = snapshots.Grant(0, mask=1 << chance.randrange(8), milli=1000, pods=0)
    return chance.choice([plain, plain, plain, claim, replace(claim, cpu_milli=3000, pods=1)])


@pytest.mark.parametrize("seed", range(10))
def test_pods_have_in_another_fleet_what_they_would_get_there_one_by_one(seed):
    chance, moved, there = random.Random(seed), foreign_pods.ForeignPods(), {}
    snapshot = snapshots.empty(some_fleet(chance))
    for step in range(8):
        for holder in chance.sample(list(there), len(there) // 4):
            moved.remove_holder(snapshot, holder)
            del there[holder]
        for holder in (f"{step}-{number}" for number in range(6)):
            there[holder] = chance.choice("abcde"), some_use(chance)
            moved.add_or_update_holder(snapshot, holder, *there[holder])
        fleet = some_fleet(chance)
        snapshot, model, anew = snapshots.empty(fleet), snapshots.empty(fleet), foreign_pods.ForeignPods()
        moved.charge_usage_after_topology_change(snapshot)
        for holder, use in there.items():
            anew.add_or_update_holder(model, holder, *use)
        assert (
            list(moved.copy().all_charged_grants()) == list(anew.all_charged_grants())
            and moved.overcommitted_nodes == anew.overcommitted_nodes
        )
        for amounts in ("cpu_free", "pods_free", "free_mask"):
            assert (getattr(snapshot, amounts) == getattr(model, amounts)).all()
        assert (snapshot.free_extra_resource_by_node("disk") == model.free_extra_resource_by_node("disk")).all()


@pytest.mark.parametrize("mounts", [False, True])
async def test_a_gang_that_waits_with_a_volume_is_read_again_only_for_pods_with_volumes(cluster, mounts):
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    cluster.items[paths.of("v1", "namespaces")][0]["metadata"]["labels"] = {names.MANAGED: "true"}
    cluster.pod("train", 8)["spec"] |= {"volumes": volumes, "schedulingGates": [{"name": names.GATE}]}
    other = cluster.items[still.PODS][0]
    other["spec"]["volumes"] = volumes * mounts
    async with still.scheduler(cluster, 0) as scheduler:
        cache = scheduler.loop.cache
        cache.pending.gangs.clear()
        cache.store._note(KINDS["pods"], watch.Deleted(other))
        assert ("ml/pod-train" in cache.pending.gangs) == mounts
