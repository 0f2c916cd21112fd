"""The scaler counts each replica once, and lets those wait that gain by waiting."""

import types

import msgspec
import pytest

from muster_gateway.scaling import room_counts, scaled_workloads
from scheduler.core.model import annotations, names
from scheduler.endpoints import explain_routes
from scheduler.endpoints.explain import history
from scheduler.inputs.workloads.operators import leader_worker_sets
from scheduler.programs.service import explanation
from tests.scenarios.differential import sites
from tests.scenarios.differential.node_pools import name_of
from tests.scenarios.differential.service_controllers import RECREATE, STATEFUL
from tests.support import operator_manifests, owner_objects, scenarios

pytestmark = [pytest.mark.slow, pytest.mark.regression]


async def count(site, kind="Deployment"):
    """Ask as the scaler does, but without HTTP."""
    home = site.cluster.home
    explainer = explanation.Explainer("test", lambda: home.scheduler.loop, lambda: None, history.History())

    async def ask(path, body=b"", namespace="", replicas="0"):
        words = {"namespace": namespace} | dict(zip(("namespace", "kind", "name"), path.split("/")[3:], strict=False))
        request = explain_routes.ExplainRequest(words, {"priority": 0, "replicas": int(replicas)}, body)
        return msgspec.to_builtins(await (explainer._capacity if body else explainer._service)(request))

    asked = scaled_workloads.Reference("default", kind, "chat")
    workload = await scaled_workloads.read(home.api, asked)
    found = await room_counts.count(types.SimpleNamespace(ask=ask), asked, workload.replica)
    return found.running, found.startable, found.queueable


def test_replicas_from_before_muster_count():
    async def play(site):
        await site.serve("chat", 4, 4)
        await site.manage()
        await site.wait(2)
        assert await count(site) == (4, 0, 0)

    sites.run(play, "aa", managed=False)


@pytest.mark.parametrize("strategy", [RECREATE, STATEFUL])
def test_the_answer_stays_while_replicas_are_replaced(strategy):
    async def play(site):
        chat = await site.serve("chat", 3, 8, strategy=strategy)
        for change in (lambda: site.cluster.delete("pods", name_of(chat.ready()[0])), chat.restart):
            change()
            for _ in range(10):
                await site.wait(2)
                assert await count(site, chat.kind) == (3, 0, 0)
        assert all(each.gang.serves for each in scenarios.machine(site.cluster).placed_gangs)

    sites.run(play, "aaa")


def test_a_service_at_zero_gets_the_next_gpus_of_a_sweep():
    async def play(site):
        await site.train("sweep", 8, 4, completions=100, run_s=40)
        chat = await site.serve("chat", 0, 4, priority=1000)
        assert await count(site) == (0, 0, 4)
        chat.scale(2)
        await site.wait(4)
        assert await count(site) == (0, 0, 4)
        await site.wait(40)
        assert len(chat.ready()) == 2 and await count(site) == (2, 0, 2)

    sites.run(play, "aa", preempt="offer")


def test_the_answer_holds_beside_a_starving_job_and_after_short_ones():
    async def play(site):
        await site.train("short", 4, 1, completions=8, run_s=2)
        await site.serve("embed", 3)
        chat = await site.serve("chat", 3)
        await site.train("train", 2, 8, topology=("expected-seconds", "2"))
        await site.wait(20)
        assert await count(site) == (3, 18, 0)
        chat.scale(22)
        await site.wait(8)
        assert len(chat.ready()) == 21

    sites.run(play, "abc")


def test_with_a_node_autoscaler_the_quota_is_the_limit_and_pods_ask_for_nodes_at_once():
    async def play(site):
        chat = await site.serve("chat", 2, 8)
        assert await count(site) == (2, 0, room_counts.MOST)
        spec = {"quotas": [{"nominal": 32, "borrowingLimit": 0}]}
        site.cluster.create("tenants.muster.dev", {"metadata": {"name": "default"}, "spec": spec})
        chat.scale(3)
        await site.wait(2)
        assert [each["reason"] for each in chat.active()[-1]["status"]["conditions"]] == ["Unschedulable"]
        assert await count(site) == (2, 0, 2)

    sites.run(play, "aa", node_autoscaler="karpenter")


async def leader_worker_set(site, replicas, gpus, notes=None, **spec):
    """Create the set chat, with groups of two. Return a function that creates pods of a group, and waits."""
    await owner_objects.define_sets(site.cluster.home)
    await site.cluster.restart()
    template = operator_manifests.template(gpus, terminationGracePeriodSeconds=30)
    spec |= {"replicas": replicas, "leaderWorkerTemplate": {"size": 2, "workerTemplate": template}}
    made = site.cluster.create(
        "leaderworkersets.leaderworkerset.x-k8s.io",
        {"metadata": {"name": "chat", "annotations": notes or {}}, "spec": spec},
    )
    owner = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "chat", "uid": made["metadata"]["uid"]}

    async def create(group, *workers, template=template):
        for worker in workers:
            labels = {"gang": group, leader_worker_sets.NAME: "chat", leader_worker_sets.GROUP_INDEX: group}
            labels[leader_worker_sets.WORKER_INDEX] = str(worker)
            metadata = {
                "name": f"chat-{group}-{worker}",
                "labels": labels,
                "ownerReferences": [owner | {"controller": True}],
            }
            site.cluster.create("pods", {"metadata": metadata, "spec": template["spec"] | site.gates()})
        await site.wait(6)

    return create


LEADER_READY = {"startupPolicy": "LeaderReady"}
EXCLUSIVE = {"notes": {leader_worker_sets.EXCLUSIVE: "topology.kubernetes.io/zone"}}


@pytest.mark.parametrize(("way", "gpus", "more"), [(LEADER_READY, 8, 0), (LEADER_READY, 2, 9), (EXCLUSIVE, 8, 0)])
def test_a_group_whose_workers_follow_their_leader_is_one_replica(way, gpus, more):
    async def play(site):
        create = await leader_worker_set(site, 3, gpus, **way)
        for group in "012":
            await create(group, 0)
            await create(group, 1)
        zones = ["".join(node[0] for node in scenarios.nodes_of(site.cluster, group)) for group in "012"]
        assert sorted(zones) == ["aa", "bb", "cc"]
        running, *others = await count(site, "LeaderWorkerSet")
        assert (running, sum(others)) == (3, more)

    sites.run(play, "aabbcc")


def test_a_group_that_bypassed_muster_keeps_its_gpus_although_its_leader_ends_first():
    async def play(site):
        create = await leader_worker_set(site, 1, 8)
        await create("0", 0, 1)
        await site.manage()
        train = await site.train("train", 1, 8)
        site.cluster.delete("pods", "chat-0-0")
        await site.wait(sites.END_S + 4)
        site.cluster.delete("pods", "chat-0-1")
        await create("0", 0)
        await site.wait(sites.END_S)
        await create("0", 1)
        assert scenarios.count_running(site.cluster, "0") == 2 and not train.running()

    sites.run(play, "aa", managed=False)


def test_a_group_that_grows_gets_the_gpus_of_one_that_is_scaled_away():
    async def play(site):
        create = await leader_worker_set(site, 2, 4)
        for group in "01":
            await create(group, 0, 1)
        train, larger = await site.train("train", 1, 1), operator_manifests.template(8)
        spec = {"replicas": 1, "leaderWorkerTemplate": {"workerTemplate": larger}}
        site.cluster.patch("leaderworkersets.leaderworkerset.x-k8s.io", "chat", {"spec": spec})
        for name in ("chat-1-0", "chat-1-1", "chat-0-0", "chat-0-1"):
            site.cluster.delete("pods", name)
            await site.wait(2)
        await site.wait(sites.END_S)
        for worker in (0, 1):
            await create("0", worker, template=larger)
        assert scenarios.count_running(site.cluster, "0") == 2 and not train.running()

    sites.run(play, "aa")


def test_groups_that_a_hash_identifies_start_whole_and_are_replaced_in_place():
    async def play(site):
        create = await leader_worker_set(site, 2, 8, groupIdentity="Hash")
        first, second = "a1" * 20, "b2" * 20
        await create(first, 0, 1)
        await create(second, 0, 1)
        await site.wait(60)
        assert [scenarios.count_running(site.cluster, group) for group in (first, second)] == [2, 0]
        await site.train("train", 2, 8, priority=1)
        for pod in site.cluster.pods(first):
            site.cluster.delete("pods", name_of(pod))
        await site.wait(30)
        assert scenarios.count_running(site.cluster, second) == 2

    sites.run(play, "aaa", preempt="offer")


def test_the_annotation_for_the_scaler_causes_no_warning():
    assert annotations.warnings_about_ignored_annotations({names.WANTED_REPLICAS: "2"}) == ()
