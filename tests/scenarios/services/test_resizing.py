"""A service keeps its GPUs when an update changes the size and the number of its replicas."""

import pytest

from scheduler.controller.lifecycle import patience
from scheduler.record import replays
from tests.scenarios.differential import sites
from tests.scenarios.differential.node_pools import name_of
from tests.scenarios.differential.service_controllers import NO_SURGE, RECREATE, STATEFUL

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("before_muster", [False, True])
@pytest.mark.parametrize(
    ("strategy", "nodes", "replicas"),
    [
        pytest.param(RECREATE, "a", (2, 1, 2), marks=pytest.mark.regression),
        (RECREATE, "ab", (8, 2, 4)),
        (NO_SURGE, "a", (2, 1)),
        (NO_SURGE, "ab", (4, 2)),
        (NO_SURGE, "a", (8, 4)),
        (STATEFUL, "a", (2, 1)),
        (STATEFUL, "a", (4, 2)),
    ],
)
def test_a_resize_gives_no_gpus_to_a_waiting_job(strategy, nodes, replicas, before_muster, tmp_path):
    async def play(site):
        chat = await site.serve("chat", replicas[0], 8 * len(nodes) // replicas[0], strategy=strategy)
        await site.manage()
        train = await site.train("train", 1, 1)
        for count in replicas[1:]:
            chat.restart(replicas=count, gpus=8 * len(nodes) // count)
            await site.wait(30 if strategy == RECREATE else 100)
            assert len(chat.updated()) == count and not train.running()
        site.assert_settled()

    sites.run(play, nodes, managed=not before_muster, audit_folder=str(tmp_path))
    assert replays.replay(tmp_path).difference is None


@pytest.mark.parametrize(("old", "new"), [((4, 2), (1, 4)), ((1, 8), (2, 2)), ((2, 4), (1, 4))])
def test_what_the_new_replicas_do_not_need_goes_to_the_queue(old, new):
    async def play(site):
        chat = await site.serve("chat", *old, strategy=RECREATE)
        train = await site.train("train", 1, 4)
        chat.restart(replicas=new[0], gpus=new[1])
        await site.wait(sites.END_S + 12)
        assert len(chat.updated()) == new[0] and train.running()
        site.assert_settled()

    sites.run(play, "a")


def test_a_resize_keeps_its_quota_and_its_spread():
    async def play(site):
        site.quota(16)
        chat = await site.serve("chat", 2, 8, strategy=RECREATE)
        train = await site.train("train", 1, 1)
        for replicas in (4, 2):
            chat.restart(replicas=replicas, gpus=16 // replicas)
            await site.wait(30)
            assert len(chat.updated()) == replicas and len(sites.zones(chat)) > 1 and not train.running()

    sites.run(play, "abc")


def test_a_resize_preempts_only_for_what_the_service_did_not_have():
    async def play(site):
        chat = await site.serve("chat", 2, 2, strategy=RECREATE, priority=10)
        beside, other = await site.train("beside", 1, 4), await site.train("other", 1, 8)
        for replicas, gpus, is_evicted in ((1, 4, False), (4, 1, False), (1, 8, True)):
            chat.restart(replicas=replicas, gpus=gpus)
            await site.wait(60)
            assert len(chat.updated()) == replicas and beside.jobs[0].has_lost_pods == is_evicted
        assert not other.jobs[0].has_lost_pods

    sites.run(play, "aa", service_placement="pack")


@pytest.mark.parametrize("second_comes", [True, False])
def test_the_remainder_waits_briefly_for_the_other_new_pods(second_comes):
    async def play(site):
        chat = await site.serve("chat", 1, 8, strategy=RECREATE)
        train, chat.stopped = await site.train("train", 1, 4), True
        chat.restart(replicas=2, gpus=4)
        site.cluster.delete("pods", name_of(chat.ready()[0]), 0)
        chat.add_pod()
        await site.wait(2)
        chat.stopped = not second_comes
        await site.wait(int(patience.BEHIND_S) + 6)
        assert (len(chat.updated()), len(train.running())) == ((2, 0) if second_comes else (1, 1))

    sites.run(play, "a")


def test_a_last_pod_of_the_old_revision_does_not_lose_the_gpus():
    """The real controller scales the old ReplicaSet up before it scales it to zero."""

    async def play(site):
        chat = await site.serve("chat", 1, 8, strategy=RECREATE)
        train, chat.stopped = await site.train("train", 1, 4), True
        chat.add_pod()
        chat.restart(replicas=2, gpus=4)
        site.cluster.delete("pods", name_of(chat.ready()[0]))
        await site.wait(2)
        chat.stopped = False
        await site.wait(30)
        assert len(chat.updated()) == 2 and not train.running()

    sites.run(play, "a")


def test_a_resize_that_never_comes_reserves_gpus_only_briefly():
    async def play(site):
        chat = await site.serve("chat", 2, 4)
        train = await site.train("train", 1, 4)
        chat.restart(replicas=1, gpus=8)  # The rolling update may not remove the last old pod.
        await site.wait(sites.END_S + int(patience.REMAKE_S) + 6)
        assert len(chat.ready()) == 1 and train.running() and site.events("RolloutBlocked")

    sites.run(play, "a")


@pytest.mark.parametrize("before_muster", [False, True])
@pytest.mark.parametrize("placement", [pytest.param("pack", marks=pytest.mark.regression), "spread"])
def test_a_replica_that_grows_on_another_node_leaves_its_gpus_to_the_next(placement, before_muster, tmp_path):
    async def play(site):
        site.quota(16)
        chat = await site.serve("chat", 4, 4, strategy=STATEFUL)
        await site.manage()
        train = await site.train("train", 1, 1)
        chat.restart(replicas=2, gpus=8)
        await site.wait(100)
        assert len(chat.updated()) == 2 and not train.running()
        site.assert_settled()

    sites.run(play, "aa", managed=not before_muster, service_placement=placement, audit_folder=str(tmp_path))
    assert replays.replay(tmp_path).difference is None


@pytest.mark.parametrize("then", ["the rollout stops", "it is deleted", "a node is lost", "a new leader"])
def test_the_gpus_that_a_replica_has_left_are_not_reserved_for_ever(then):
    async def play(site):
        chat = await site.serve("chat", 4, 4, strategy=STATEFUL)
        train, node = await site.train("train", 1, 4), chat.ready()[0]["spec"]["nodeName"]
        chat.restart(replicas=2, gpus=8)
        for _ in range(50):
            await site.wait(sites.STEP_S)
            if any(pod["metadata"]["labels"]["controller-revision-hash"] == "r2" for pod in chat.active()):
                break
        chat.stopped = True
        await site.wait(4)
        assert len(chat.updated()) == 1 and not train.running()
        if then == "it is deleted":
            site.cluster.delete(chat.storage, "chat")
        elif then == "a node is lost":
            site.cluster.delete("nodes", node)
        elif then == "a new leader":
            await site.cluster.restart()
        await site.wait(int(patience.REMAKE_S) + 10)
        assert bool(train.running()) == (then != "a node is lost")
        site.assert_settled()

    sites.run(play, "aa", service_placement="pack")
