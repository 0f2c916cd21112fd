"""The report on small records, with figures that are counted by hand."""

import pytest

from scheduler.core.model import names
from scheduler.programs.service import config
from simulator import defaults
from simulator.observed import arrivals, histories, replays, reports
from tests.programs.observer import clusters


@pytest.fixture
def cluster(tmp_path):
    return clusters.Cluster(tmp_path)


def both(answer, figure):
    return answer["figures"][figure]["recorded"], answer["figures"][figure]["muster"]


def worse(answer):
    return {each["job"].partition("#")[0]: each["code"] for each in answer["differences"]}


def assumes(answer, words):
    return any(words in assumption for assumption in answer["assumptions"])


def test_a_gain(tmp_path):
    """Muster puts a into rack b, and starts c on the node that half of b held. b waits for a either way."""
    answer = clusters.busy_hour(tmp_path).report()
    assert both(answer, "meanWaitS") == pytest.approx(((2 + 1704 + 1604) / 3, (2 + 1704 + 2) / 3))
    assert both(answer, "meanCompletionS") == pytest.approx([wait + 3400 / 3 for wait in both(answer, "meanWaitS")])
    assert both(answer, "gpuHours") == pytest.approx([(16 * 2800 + 8 * 600 + idle) / 3600 for idle in (8 * 1700, 0)])
    assert both(answer, "medianWaitS") == (1604, 2)
    assert both(answer, "p95WaitS") == (1704, 1704)
    assert both(answer, "largeGangsMeanWaitS") == (853, 853)
    assert both(answer, "partlyStartedGpuHours") == (8 * 1700 / 3600, 0)
    assert both(answer, "gangsAcrossRacks") == (1, 0)
    assert both(answer, "utilisation") == pytest.approx(
        [(8 * 3600 + 16 * 1800 + 16 * 1000 + 8 * 600) / (32 * 3600)] * 2
    )
    assert (answer["verdict"], answer["enoughJobs"], answer["jobs"]["runningAtStart"]) == ("gain", False, 1)
    assert answer["summary"].endswith("only 3 jobs: too few for a conclusion.")


@pytest.mark.parametrize(("freed_s", "waits_s"), [(1030, (30, 30)), (2000, (1000, 500 + 420))])
def test_an_urgent_job_preempts_and_its_victim_pays_unless_it_was_preempted_in_the_record(cluster, freed_s, waits_s):
    cluster.start().at(100).job("a", 4).bind(**{f"a_{index}": f"n{index}" for index in range(4)})
    cluster.at(1000).job("b", 1, priority=9).at(freed_s).finish(*(f"a-{index}" for index in range(4))).bind(b_0="n0")
    answer = cluster.at(freed_s + 500).finish("b-0").at(3600).report()
    assert both(answer, "meanWaitS") == pytest.approx([each / 2 for each in waits_s])
    assert assumes(answer, "has 1 preemption") == (freed_s == 2000)


def latency(cluster):
    """A slow start, with pods 40 s apart."""
    cluster.at(100).job("a", 2).at(110).bind(a_0="n0").at(150).bind(a_1="n1")
    return 50


def latency_in_a_chain(cluster):
    """Each job takes the whole cluster 20 s after the one before has ended."""
    for name in "abcde":
        cluster.job(name, 4)
    for name in "abcde":
        cluster.at(cluster.now + 20).bind(**{f"{name}_{index}": f"n{index}" for index in range(4)})
        cluster.at(cluster.now + 100).finish(*(f"{name}-{index}" for index in range(4)))
    return 20 + 2 * 120


def quota_of_kueue(cluster):
    cluster.job("a", 2, suspended=True).workload("a").at(2000).admit("a").at(2003).bind(a_0="n0", a_1="n1")
    return 3


def quota_of_another_scheduler(cluster):
    """The pods are pending in an empty cluster, and one starts long before the other."""
    cluster.at(7).job("a", 2).at(1000).bind(a_0="n0").at(2017).bind(a_1="n1")
    return 2010


def node_selector(cluster):
    cluster.change("nodes", "n0", lambda node: node["metadata"]["labels"].update(pool="own"))
    cluster.job("a", 1, nodeSelector={"pool": "own"}).bind(a_0="n0").at(10).job("b", 1, nodeSelector={"pool": "own"})
    cluster.at(1010).finish("a-0").bind(b_0="n0")
    return 500


def full_until_a_node_comes(cluster):
    cluster.job("a", 4).bind(a_0="n0", a_1="n1", a_2="n2", a_3="n3").at(10).job("b", 1).at(610)
    cluster.put("nodes", clusters.node("n4"))
    cluster.bind(b_0="n4")
    return 300


@pytest.mark.parametrize(
    "happens",
    [latency, latency_in_a_chain, quota_of_kueue, quota_of_another_scheduler, node_selector, full_until_a_node_comes],
)
def test_what_muster_would_not_change_is_no_gain(cluster, happens):
    wait_s = happens(cluster.start())
    answer = cluster.at(3000).report()
    assert both(answer, "meanWaitS") == (wait_s, wait_s)
    assert both(answer, "partlyStartedGpuHours") == (0, 0)
    assert answer["verdict"] == "no-gain" and answer["summary"].startswith("Muster would gain nothing")
    assert answer["jobs"]["waitedBesideFreeGpus"] == (happens is quota_of_another_scheduler)
    assert assumes(answer, "1 job spent a mean of 33.3 min suspended") == (happens is quota_of_kueue)


def test_tainted_nodes_and_other_gpu_models_are_no_capacity_to_gain(tmp_path):
    cluster = clusters.Cluster(tmp_path, racks={"n0": "a", "tainted": "a"})
    cluster.change(
        "nodes", "tainted", lambda node: node["spec"].update(taints=[{"key": "team", "effect": "NoSchedule"}])
    )
    cluster.put("nodes", clusters.node("slow", **{"nvidia.com/gpu.product": "Tesla-T4"}))
    cluster.start().job("a", 1).bind(a_0="n0").at(10).job("b", 1).at(1010).finish("a-0").bind(b_0="n0")
    answer = cluster.at(2000).report()
    assert both(answer, "meanWaitS") == (500, 500) and not answer["jobs"]["waitedBesideFreeGpus"]


def an_autoscaler_removes_the_idle_node(cluster, own, idle):
    cluster.at(700).delete("nodes", idle).at(1000).job("b", 1).at(1600).put("nodes", clusters.node("new"))
    cluster.bind(b_0="new")
    return 600


def the_idle_node_is_cordoned(cluster, own, idle):
    cluster.at(700).change("nodes", idle, lambda node: node["spec"].update(unschedulable=True))
    cluster.at(1000).job("b", 1).at(2500).finish("a-0").bind(b_0=own)
    return 1500


def a_job_that_is_not_compared_takes_the_idle_node(cluster, own, idle):
    cluster.at(200).job("waves", 2).bind(waves_0=idle).at(250).finish("waves-0").bind(waves_1=idle)
    cluster.at(300).job("b", 1).at(2200).finish("waves-1").bind(b_0=idle)
    return 1900


@pytest.mark.parametrize("nodes", [("n0", "n1"), ("n1", "n0")])
@pytest.mark.parametrize(
    "happens",
    [an_autoscaler_removes_the_idle_node, the_idle_node_is_cordoned, a_job_that_is_not_compared_takes_the_idle_node],
)
def test_another_choice_of_node_gives_the_replay_no_more_gpus(tmp_path, happens, nodes):
    cluster = clusters.Cluster(tmp_path, racks={"n0": "a", "n1": "a"}).start().at(100).job("a", 1).bind(a_0=nodes[0])
    wait_s = happens(cluster, *nodes)
    recorded, muster = both(answer := cluster.at(3000).report(), "meanWaitS")
    assert recorded == wait_s / 2 and muster >= recorded - 1
    assert answer["verdict"] == ("loss" if happens is a_job_that_is_not_compared_takes_the_idle_node else "no-gain")


def test_the_delay_of_a_job_that_is_not_compared_counts_against_muster(tmp_path):
    """Muster starts b on the node that half of a held, and that the pods of waves got when a was deleted."""
    cluster = clusters.Cluster(tmp_path, racks={"n0": "a", "n1": "a"}).at(-1).pod("old").bind(old="n0").at(0).start()
    cluster.job("a", 2).bind(a_0="n1").at(100).job("b", 1).at(200).delete("pods", "a-0", "a-1")
    cluster.job("waves", 2).bind(waves_0="n1").at(300).finish("waves-0").bind(waves_1="n1")
    answer = cluster.at(400).finish("waves-1").bind(b_0="n1").at(1400).finish("b-0").at(2000).report()
    assert both(answer, "meanWaitS") == ((200 + 300) / 2, (200 + 60 + 960) / 2)
    assert assumes(answer, "The replay delays 1 job of these by 16 min")


def test_a_level_with_one_node_in_each_domain_is_no_rack(tmp_path):
    cluster = clusters.Cluster(tmp_path, racks={})
    for number in range(4):
        node = clusters.node(f"n{number}", "", **{"nvidia.com/gpu.clique": f"fabric-{number}.0"})
        node["metadata"]["labels"]["cloud.google.com/gce-topology-block"] = f"block-{number // 2}"
        cluster.put("nodes", node)
    answer = cluster.start().job("a", 2).bind(a_0="n0", a_1="n2").at(500).report()
    assert both(answer, "gangsAcrossRacks") == (1, 0)


def at_a_cost(cluster, folder, percent):
    head = "apiVersion: muster.dev/v1alpha1\nkind: ScoringPolicy\nmetadata: {name: own}\n"
    (folder / "own.yaml").write_text(f"{head}spec:\n  runTime:\n    crossingPercent:\n      rack: {percent}")
    return reports.report(cluster.files(), policy=str(folder / "own.yaml"))


@pytest.mark.parametrize(("annotations", "run_s"), [({}, 1000), ({names.MIN_MEMBER: "1"}, 1500)])
def test_a_gang_that_is_spared_a_stated_crossing_ends_sooner(cluster, tmp_path, annotations, run_s):
    cluster.start().job("a", 2, annotations).bind(a_0="n0", a_1="n2").at(100).job("b", 4).at(1500).finish("a-0", "a-1")
    cluster.bind(b_0="n0", b_1="n1", b_2="n2", b_3="n3").at(2400).finish("b-0", "b-1", "b-2", "b-3").at(3000)
    assert cluster.report()["verdict"] == "no-gain"
    answer = at_a_cost(cluster, tmp_path, 50)
    assert both(answer, "meanCompletionS") == pytest.approx([(own + own - 100 + 900) / 2 for own in (1500, run_s)])
    assert both(answer, "gpuHours") == pytest.approx([16 * own / 3600 + 8 for own in (1500, run_s)])
    assert answer["verdict"] == ("no-gain" if annotations else "gain") and assumes(answer, "rack 50 %")


def test_a_loss_comes_first(cluster, tmp_path):
    """kube-scheduler ignores the required level. Muster waits until a rack is free."""
    cluster.at(-1).pod("x").pod("y").bind(x="n0", y="n2").at(0).start()
    cluster.at(100).job("a", 2, {names.REQUIRED_LEVEL: "rack"}).bind(a_0="n1", a_1="n3").at(1000).finish("x")
    answer = cluster.at(2000).report()
    assert both(answer, "meanWaitS") == (0, 900) and both(answer, "gangsAcrossRacks") == (1, 0)
    assert answer["verdict"] == "loss"
    answer = at_a_cost(cluster, tmp_path, 10)
    assert answer["verdict"] == "mixed" and answer["summary"].startswith("Muster would lose in part: mean completion")


def test_a_deadlock_that_is_deleted(cluster):
    """Each of two gangs has two of its three nodes. Muster runs one after the other."""
    cluster.start().pod("quick").bind(quick="n0").at(10).delete("pods", "quick").at(10)
    cluster.job("a", 3).job("b", 3).bind(a_0="n0", a_1="n1", b_0="n2", b_1="n3")
    cluster.at(1810).delete("pods", *(f"{name}-{index}" for name in "ab" for index in range(3)))
    answer = cluster.at(2000).report()
    assert both(answer, "largeGangsMeanWaitS") == (1800, 5), "the one ended job ran for 10 s"
    assert both(answer, "partlyStartedGpuHours") == (16, 0)
    assert assumes(answer, "Never started whole: 2 jobs (0 still waiting at the end)")


def test_a_job_that_was_deleted_while_it_waited_leaves_the_replay_too(cluster):
    cluster.start().job("a", 4).bind(a_0="n0", a_1="n1", a_2="n2", a_3="n3").at(10).job("b", 4)
    cluster.at(500).delete("pods", "b-0", "b-1", "b-2", "b-3").at(1000).finish("a-0", "a-1", "a-2", "a-3")
    answer = cluster.at(1100).job("c", 1).bind(c_0="n0").at(3000).report()
    assert both(answer, "meanWaitS") == pytest.approx((490 / 3, 490 / 3))


def test_jobs_that_are_not_compared_are_counted_and_keep_their_gpus(cluster):
    cluster.put(
        "nodes", clusters.node("sliced", gpus=32, **{"nvidia.com/gpu.count": "8", "nvidia.com/gpu.replicas": "4"})
    )
    cluster.start().job("waves", 2).bind(waves_0="n0").job("slice", 1, gpus=1).bind(slice_0="sliced")
    cluster.job("huge", 9).job("held", 1, suspended=True).workload("held").job(
        "mig", 1, resource="nvidia.com/mig-1g.10gb"
    )
    answer = cluster.at(100).finish("waves-0").at(101).bind(waves_1="n0").at(200).report()
    counts = {name: count for name, count in answer["jobs"].items() if count}
    assert counts == {"recorded": 5, "neverQueued": 1, "notWholeGpus": 2, "noGang": 1, "refused": 1}
    assert answer["verdict"] == "loss" and assumes(answer, "Muster would refuse them: ml/job-huge")
    assert worse(answer) == {"ml/job-waves": "WaitsForAllPods"}


@pytest.mark.parametrize(("completions", "expected"), [(5, {"ml/job-sweep": "NeverStarts"}), (40, {})])
def test_a_sweep_that_muster_would_never_start_comes_before_any_gain(tmp_path, completions, expected):
    cluster = clusters.busy_hour(tmp_path).job("sweep", 5, completions=completions).bind(sweep_0="n1")
    answer = cluster.at(3700).finish("sweep-0").at(3800).report()
    assert worse(answer) == expected and answer["verdict"] == ("mixed" if expected else "gain")
    assert answer["summary"].startswith("Under Muster, 1 job that ran would never start") == bool(expected)
    assert all(names.MIN_MEMBER in each["remedy"] for each in answer["differences"])


def test_a_job_that_ran_across_racks_although_it_requires_one_is_named(cluster):
    cluster.start().job("wide", 3, {names.REQUIRED_LEVEL: "rack"}).bind(wide_0="n0", wide_1="n1", wide_2="n2")
    [difference] = cluster.at(100).report()["differences"]
    assert difference["code"] == "NeverStarts" and "constraint on rack" in difference["remedy"]


def test_the_replay_keeps_the_order_of_kueue(cluster):
    cluster.start().job("a", 4, priority=70).bind(a_0="n0", a_1="n1", a_2="n2", a_3="n3")
    for at, name, pods in ((10, "b", 4), (20, "c", 1)):
        cluster.at(at).job(name, pods, suspended=True).workload(name).admit(name)
    cluster.at(1000).finish("a-0", "a-1", "a-2", "a-3").bind(b_0="n0", b_1="n1", b_2="n2", b_3="n3")
    cluster.at(2000).finish("b-0", "b-1", "b-2", "b-3").bind(c_0="n0").at(2100).finish("c-0")
    answer = cluster.at(3000).report()
    assert both(answer, "meanWaitS") == (990, 990)
    assert "before admission is not compared" in answer["summary"] and assumes(
        answer, "cannot compare the wait for quota"
    )


def test_the_replay_knows_only_declared_run_times(cluster):
    cluster.start().job("a", 1).job("b", 1, {names.EXPECTED_S: "7200"}).bind(a_0="n0", b_0="n1").at(500).finish(
        "a-0", "b-0"
    )
    history = histories.read(cluster.files())
    fleet = replays.scoring_of(history.fleet).topology
    trace = replays.trace_of(history, arrivals.of(history, history.jobs, fleet), fleet)
    assert (trace.duration_s.tolist(), sorted(trace.expected_s.tolist())) == ([500, 500], [0, 7200])


def test_the_replay_has_the_scheduler_s_defaults():
    live, replayed = config.Config(), defaults.INSTALLED
    assert (replayed.mode, replayed.least_bandwidth, replayed.patience_s) == (
        live.queue,
        live.least_bandwidth,
        live.patience,
    )
    assert (replayed.preempt, replayed.defragment) == (live.preempt == "execute", live.defragment == "execute")


def test_a_cluster_without_gpus_and_a_gap(tmp_path):
    answer = clusters.Cluster(tmp_path, racks={}).start().at(60).stop().at(360).start().report()
    assert answer["verdict"] == "no-jobs" and assumes(answer, "1 gap of 5 min")
    assert answer["gaps"] == [{"from": clusters.stamp(60), "to": clusters.stamp(360)}]
