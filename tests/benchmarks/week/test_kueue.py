"""The model of Kueue follows Kueue's rules, and its configuration does what the manual says."""

import random
from collections import Counter

import pytest

from benchmarks.week import clusters, kueue
from benchmarks.week.schedulers import CONFIGURED, PEERS, PLAIN, PREEMPTING


def submit(model, key, pods, **more):
    """Return the keys that are admitted and evicted. Pods take whole nodes."""
    now, gpus = len(model.workloads), model._cluster.node_gpus
    model.workloads[key] = kueue.Workload(key, key.partition("/")[0], pods, gpus, now, **more)
    return cycle(model)


def cycle(model):
    return tuple([each.key for each in part] for part in model.schedule(len(model.workloads)))


def test_an_owner_reclaims_the_fewest_of_the_lowest_and_newest_and_gets_their_gpus():
    model = kueue.Kueue(clusters.LIMITED, PLAIN)
    for name, pods, priority in (("old", 4, 0), ("new", 4, 0), ("tiny", 1, -5), ("high", 6, 9)):
        assert submit(model, f"vision/{name}", pods, priority=priority) == ([f"vision/{name}"], [])
    assert submit(model, "vision/unlent", 1, priority=-5) == ([], [])
    assert submit(model, "speech/borrower", 7, priority=99) == ([], [])
    assert submit(model, "speech/owner", 4, priority=-9) == ([], ["vision/new"])
    assert cycle(model) == ([], []), "a victim that still terminates is enough"
    model.requeue(model.workloads["vision/new"])
    assert cycle(model) == (["speech/owner"], [])


def test_what_a_preemptor_waits_for_makes_its_team_no_borrower():
    model = kueue.Kueue(clusters.SIXTEEN, PLAIN)
    model.unusable.add("n00")
    for key, pods in (("vision/covered", 4), ("speech/runs", 4), ("serving/runs", 3), ("notebooks/runs", 1)):
        submit(model, key, pods)
    submit(model, "vision/low", 2, priority=-5)
    for now, (key, pods) in enumerate((("vision/urgent", 3), ("speech/large", 8), ("speech/owner", 1)), 10):
        model.workloads[key] = kueue.Workload(key, key.partition("/")[0], pods, 8, now)
    assert cycle(model) == ([], ["vision/low"])


def test_a_borrower_preempts_only_lower_priorities_of_its_own_team():
    model = kueue.Kueue(clusters.LIMITED, PLAIN)
    submit(model, "speech/lowest", 8, priority=-9)
    submit(model, "vision/low", 7, priority=-5)
    assert submit(model, "vision/equal", 7, priority=-5) == ([], [])
    assert submit(model, "vision/higher", 7) == ([], ["vision/low"])


@pytest.mark.parametrize(("name", "order"), [(PLAIN, [90_000, 0, 600]), (CONFIGURED, [600, 90_000, 0])])
def test_classes_order_the_queue_and_preempt_nobody(name, order):
    model, running = kueue.Kueue(clusters.SIXTEEN, name), "vision/first"
    submit(model, running, 12, expected_s=90_000)
    for seconds in (90_000, 0, 600):
        assert submit(model, f"vision/{seconds}", 12, expected_s=seconds) == ([], [])
    for seconds in order:
        del model.workloads[running]
        running = f"vision/{seconds}"
        assert cycle(model) == ([running], [])


def test_real_classes_preempt_longer_jobs_of_their_own_team_and_priority():
    model = kueue.Kueue(clusters.LIMITED, PREEMPTING)
    submit(model, "speech/long", 6, expected_s=90_000)
    submit(model, "vision/high", 3, expected_s=90_000, priority=9)
    submit(model, "vision/long", 3, expected_s=90_000)
    submit(model, "vision/hours", 3, expected_s=7200)
    assert submit(model, "vision/undeclared", 3) == ([], [])
    assert submit(model, "vision/short", 3, expected_s=600) == ([], ["vision/long"])


@pytest.mark.parametrize("name", PEERS)
@pytest.mark.parametrize("cluster", [clusters.SIXTEEN, clusters.NVL72], ids=["one rack", "four racks"])
def test_replicas_are_spread_over_two_nodes_and_racks_and_break_up_no_further_node(cluster, name):
    model = kueue.Kueue(cluster, name)
    for number in range(4):
        model.workloads[f"serving/embed-{number}"] = kueue.Workload(f"serving/embed-{number}", "serving", 1, 1, number)
    cycle(model)
    nodes = Counter(each.nodes[0] for each in model.workloads.values())
    assert (list(nodes.values()), len(set(map(cluster.rack_of.get, nodes)))) == ([2, 2], min(2, cluster.racks))


@pytest.mark.parametrize(("name", "racks"), [(PLAIN, [1, 1, 1, 1, 2]), (CONFIGURED, [1, 1, 1, 1, 0])])
def test_only_the_plain_model_splits_a_job(name, racks):
    model = kueue.Kueue(clusters.NVL72, name)
    for number in range(5):
        submit(model, f"vision/{number}", 10)
    assert [len(set(map(clusters.NVL72.rack_of.get, each.nodes))) for each in model.workloads.values()] == racks


@pytest.mark.parametrize("name", PEERS)
@pytest.mark.parametrize("cluster", clusters.ALL.values(), ids=clusters.ALL)
def test_random_cycles_settle_and_overfill_no_node_or_limit(cluster, name):
    dice, model, evictions = random.Random(1), kueue.Kueue(cluster, name), 0
    for now in range(120):
        size = dice.choice([(1, 1), (1, 2), (dice.randint(1, cluster.largest // cluster.node_gpus), cluster.node_gpus)])
        tenant = dice.choice(("vision", "vision", "speech", "notebooks"))
        model.workloads[str(now)] = kueue.Workload(str(now), tenant, *size, now, dice.choice((0, 0, 9)), now % 3 * 3000)
        if len(model.workloads) > 30:
            del model.workloads[dice.choice(list(model.workloads))]
        for _ in range(20):
            if not (evicted := model.schedule(now).evicted):
                break
            evictions += len([model.requeue(each) for each in evicted])
        assert not evicted, "workloads evict each other in a circle"
        gpus = [(node, one.tenant) for one in model.workloads.values() for node in one.nodes * one.pod_gpus]
        assert max(Counter(node for node, _ in gpus).values(), default=0) <= cluster.node_gpus
        assert sum(tenant == "notebooks" for _, tenant in gpus) <= cluster.gpus // 16
    assert evictions
