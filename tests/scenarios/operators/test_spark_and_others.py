"""Pods of operators whose jobs Muster does not read: those of Spark, and jobs that fail or whose pods are all made anew."""

import asyncio

import pytest

from scheduler.controller.messages import kueue_messages
from scheduler.core.model import levels, names
from scheduler.inputs.objects import kueue
from scheduler.inputs.workloads import well_known
from scheduler.inputs.workloads.operators import volcano
from tests.scenarios.operators.batch_groups import STORAGE, VOLCANO, make, marked, serve
from tests.scenarios.preemption import head_pods
from tests.support import live, mock_clusters, scenarios
from tests.support.scenarios import message, running_pods


async def with_quota(cluster, gpus):
    cluster.add_tenant("team", gpus)
    await serve(cluster, VOLCANO)


def member(cluster, name, role="", claim="gpus-1"):
    pod = live.pod(name, claim=claim)
    owner = cluster.controller("example.com/v1", "App", "app")
    pod["metadata"] |= marked(VOLCANO) | {"labels": {"gang": "g", "spark-role": role}, "ownerReferences": [owner]}
    pod["spec"]["containers"][0]["resources"]["requests"] = {"cpu": "1", "memory": "1Gi"}
    if role == "executor":
        pod["metadata"]["labels"]["spark-exec-id"] = str(int(name.removeprefix("e-")) + 1)
    if role == "driver":
        del pod["spec"]["resourceClaims"], pod["spec"]["schedulingGates"]
        pod["spec"]["nodeName"] = cluster.of("nodes")[0]["metadata"]["name"]
    cluster.create("pods", pod)


@pytest.mark.parametrize(
    ("amounts", "made", "started"),
    [
        ({"nvidia.com/gpu": "10"}, 10, 0),
        ({"cpu": "11", "memory": "11Gi"}, 10, 0),
        ({"cpu": "11", "memory": "2G"}, 10, 0),
        ({"memory": "9Gi"}, 10, 8),
        ({"cpu": "100"}, 6, 6),
        ({"cpu": "much"}, 10, 8),
    ],
)
def test_the_executors_that_the_amounts_are_for_start_together(tmp_path, monkeypatch, amounts, made, started):
    async def play(cluster):
        await serve(cluster, VOLCANO)
        cluster.create(STORAGE[VOLCANO], {"metadata": {"name": "g"}, "spec": {"minMember": 1, "minResources": amounts}})
        member(cluster, "driver", "driver")
        await asyncio.sleep(20)
        for index in range(made):
            member(cluster, f"e-{index}", "executor")
            await asyncio.sleep(index % 3 == 2)
        await asyncio.sleep(60)
        first = running_pods(cluster)
        assert len(first - {"driver"}) == started and "driver" in first
        assert started or "10 executors start together, by spec.minResources" in message(cluster, "group-g")
        if started:  # a driver gives up executors that it does not need
            for name in ("e-1", "e-2"):
                cluster.delete("pods", name, 0)
            await cluster.restart()
            await asyncio.sleep(300)
            assert running_pods(cluster) >= first - {"e-1", "e-2"}

    scenarios.run(tmp_path, monkeypatch, play)


def test_later_executors_start_as_far_as_there_is_capacity(tmp_path, monkeypatch):
    async def play(cluster):
        await serve(cluster, VOLCANO)
        cluster.create(
            STORAGE[VOLCANO], {"metadata": {"name": "g"}, "spec": {"minMember": 1, "minResources": {"cpu": "11"}}}
        )
        member(cluster, "driver", "driver")
        for index in range(10, 20):
            member(cluster, f"e-{index}", "executor")
        await asyncio.sleep(20)
        assert len(running_pods(cluster)) == 9

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.parametrize("ends", [False, True])
def test_the_gpus_of_a_job_are_kept_for_its_next_pods_while_its_pod_group_exists(tmp_path, monkeypatch, ends):
    async def play(cluster):
        await serve(cluster, VOLCANO)
        cluster.create(STORAGE[VOLCANO], {"metadata": {"name": "g"}, "spec": {"minMember": 2}})
        for name in "ab":
            member(cluster, name, claim="gpus-4")
        await asyncio.sleep(20)
        make(cluster, "other", {}, "other")
        await asyncio.sleep(20)
        for name in "ab":
            cluster.delete("pods", name, 0)
        await asyncio.sleep(3)
        if ends:
            cluster.delete(STORAGE[VOLCANO], "g")
        for name in "" if ends else "ab":
            member(cluster, name, claim="gpus-4")
        await asyncio.sleep(10)
        assert running_pods(cluster) == ({"other"} if ends else {"a", "b"})

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.parametrize("pause_s", [0, 1, 3])
def test_a_job_that_runs_in_part_gets_its_own_gpus_at_once_when_all_pods_are_made_anew(tmp_path, monkeypatch, pause_s):
    async def play(cluster):
        await with_quota(cluster, 8)
        cluster.create(STORAGE[VOLCANO], {"metadata": {"name": "g"}, "spec": {"minMember": 1, "queue": "team"}})
        for name in "abcd":
            member(cluster, name, claim="gpus-4")
        await asyncio.sleep(20)
        for name in "abcd":
            cluster.delete("pods", name, 0)
        await asyncio.sleep(pause_s)
        for name in "abcd":
            member(cluster, name, claim="gpus-4")
        await asyncio.sleep(3)
        assert len(running_pods(cluster)) == 2

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


def spark(cluster, application, role, gpus, **spec):
    labels = {"spark-role": role, "spark-app-selector": application}
    metadata = {"annotations": {volcano.GROUPS[0]: application}, "labels": {"gang": application, **labels}}
    pod = live.pod(f"{application}-{role}", claim=f"gpus-{gpus}")
    pod["metadata"] |= metadata
    pod["spec"] |= spec
    cluster.create("pods", pod)


@pytest.mark.parametrize(
    ("asked", "cordoned", "started"),
    [
        ({"z": (1, 100), "a": (2, 14), "b": (4, 15)}, False, "za"),
        ({"a": (1, 3), "b": (1, 100)}, False, "ab"),
        ({"a": (2, 14), "b": (4, 16)}, True, "a"),
    ],
)
def test_drivers_are_held_back_also_beside_an_application_or_a_node_that_is_out_of_reach(
    tmp_path, monkeypatch, asked, cordoned, started
):
    async def play(cluster):
        await serve(cluster, VOLCANO)
        cluster.patch("nodes", cluster.of("nodes")[0]["metadata"]["name"], {"spec": {"unschedulable": cordoned}})
        for name, (driver, whole) in asked.items():
            spec = {"minMember": 1, "minResources": {"nvidia.com/gpu": str(whole)}}
            cluster.create(STORAGE[VOLCANO], {"metadata": {"name": name}, "spec": spec})
            await asyncio.sleep(3)
            spark(cluster, name, "driver", driver)
        await asyncio.sleep(30)
        assert running_pods(cluster) == {f"{name}-driver" for name in started}

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


@pytest.mark.parametrize(("quota", "gpus", "started"), [(2, 1, "a"), (16, 4, "a"), (3, 1, "ab")])
def test_a_driver_takes_no_gpus_that_the_executors_of_an_earlier_one_need(tmp_path, monkeypatch, quota, gpus, started):
    async def play(cluster):
        await with_quota(cluster, quota)
        for name in "ab":
            spec = {"minMember": 1, "queue": "team", "minResources": {"nvidia.com/gpu": str(2 * gpus)}}
            cluster.create(STORAGE[VOLCANO], {"metadata": {"name": name}, "spec": spec})
            spark(cluster, name, "driver", gpus)
        await asyncio.sleep(20)
        assert running_pods(cluster) == {f"{name}-driver" for name in started}
        assert "b" in started or "the executors of default/group-a need" in message(cluster, "group-b")
        spark(cluster, "a", "executor", gpus)
        await asyncio.sleep(20)
        assert "a-executor" in running_pods(cluster)
        for role in ("driver", "executor"):
            cluster.delete("pods", f"a-{role}", 0)
        await asyncio.sleep(30)
        assert running_pods(cluster) == {"b-driver"}

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.parametrize(("task", "started"), [("extra", {"b-0", "b-1"}), ("master", set())])
def test_an_important_pod_that_fits_no_node_holds_up_its_group_only_if_it_leads(tmp_path, monkeypatch, task, started):
    async def play(cluster):
        await serve(cluster, VOLCANO)
        cluster.create(STORAGE[VOLCANO], {"metadata": {"name": "g"}, "spec": {"minMember": 2}})
        first = live.pod("a-0", claim="gpus-1")
        first["metadata"] |= marked(VOLCANO, task) | {"labels": {"gang": "g"}}
        first["spec"] |= {"priority": 10, "nodeSelector": {"pool": "none"}}
        cluster.create("pods", first)
        for name in ("b-0", "b-1"):
            member(cluster, name)
        await asyncio.sleep(60)
        assert running_pods(cluster) == started
        ranks = [pod["metadata"]["annotations"].get(names.PLANNED_RANK) for pod in cluster.pods()]
        assert sorted(filter(None, ranks)) == ["0", "1"][: len(started)]

    scenarios.run(tmp_path, monkeypatch, play)


def test_what_runs_on_of_a_failed_job_whose_pod_group_is_gone_reports_it_for_good(tmp_path, monkeypatch):
    async def play(cluster):
        await serve(cluster, VOLCANO)
        cluster.create(STORAGE[VOLCANO], {"metadata": {"name": "g"}, "spec": {"minMember": 2}})
        for name in ("master", "worker"):
            member(cluster, name)
        await asyncio.sleep(20)
        cluster.patch("pods", "master", {"status": {"phase": "Failed"}}, "status")
        cluster.delete(STORAGE[VOLCANO], "g")
        await asyncio.sleep(300)
        assert "pod master has failed, and the gang continues without its PodGroup" in message(cluster, "group-g")

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.parametrize("conditions", [["QuotaReserved"], ["QuotaReserved", "Finished"]])
def test_the_gpus_of_an_operator_s_job_are_kept_while_its_workload_has_quota(tmp_path, monkeypatch, conditions):
    def worker(cluster, name):
        pod = live.pod(name, "train", 2, "gpus-4")
        owner = cluster.controller("kubeflow.org/v1", "PyTorchJob", "train")
        pod["metadata"] |= {"labels": {"gang": "train"}, "ownerReferences": [owner]}
        pod["metadata"]["annotations"][well_known.KUEUE_WORKLOAD] = "train"
        cluster.create("pods", pod)

    async def play(cluster):
        await asyncio.sleep(5)
        status = {"conditions": [{"type": kind, "status": "True"} for kind in conditions]}
        item = {
            "metadata": {"namespace": "default", "name": "train", "uid": "w"},
            "spec": {"podSets": []},
            "status": status,
        }
        cluster.home.scheduler.loop.cache.store[kueue.WORKLOADS]["default", "train"] = kueue.read_workload(item)
        for name in "ab":
            worker(cluster, name)
        await asyncio.sleep(20)
        make(cluster, "other", {}, "other")
        await asyncio.sleep(20)
        for name in "ab":
            cluster.delete("pods", name, 0)
        await asyncio.sleep(10)
        for name in "ab":
            worker(cluster, name)
        await asyncio.sleep(10)
        assert running_pods(cluster) == ({"other"} if "Finished" in conditions else {"a", "b"})

    scenarios.run(tmp_path, monkeypatch, play)


def test_drivers_that_fill_the_pool_of_their_executors_are_counted_beside_other_work(tmp_path, monkeypatch):
    async def play(cluster):
        own, other = sorted(node["metadata"]["name"] for node in cluster.of("nodes"))
        cluster.submit(mock_clusters.Gang("other", "job", 1, 8, node=other))
        for name, role in (("a", "driver"), ("b", "driver"), ("a", "executor")):
            pod = live.pod(f"{name}-{role}", claim="gpus-4")
            pod["metadata"]["labels"] = {"gang": name, "spark-role": role, "spark-app-selector": name}
            pod["spec"]["nodeSelector"] = {levels.HOSTNAME: own}
            cluster.create("pods", pod)
            await asyncio.sleep(20)
        assert any("2 Spark drivers without a running executor" in event["message"] for event in cluster.of("events"))

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")


@pytest.mark.parametrize(("pause_s", "started"), [(2, {"a", "b"}), (8, {"other"})])
def test_the_gpus_of_an_annotated_job_of_an_operator_are_kept_for_a_moment(tmp_path, monkeypatch, pause_s, started):
    def workers(cluster):
        for name in "ab":
            pod = live.pod(name, "train", 2, "gpus-4")
            owner = cluster.controller("kubeflow.org/v1", "PyTorchJob", "train")
            pod["metadata"] |= {"labels": {"gang": "train"}, "ownerReferences": [owner]}
            cluster.create("pods", pod)

    async def play(cluster):
        workers(cluster)
        await asyncio.sleep(20)
        make(cluster, "other", {}, "other")
        await asyncio.sleep(20)
        for name in "ab":
            cluster.delete("pods", name, 0)
        await asyncio.sleep(pause_s)
        workers(cluster)
        await asyncio.sleep(10)
        assert running_pods(cluster) == started

    scenarios.run(tmp_path, monkeypatch, play)


def plain_driver(cluster, name, cpu, amounts, **spec):
    """Make an application whose driver has no claim."""
    cluster.create(STORAGE[VOLCANO], {"metadata": {"name": name}, "spec": {"minMember": 1, "minResources": amounts}})
    pod = live.pod(name)
    pod["metadata"] |= {"annotations": {volcano.GROUPS[0]: name}, "labels": {"spark-role": "driver"}}
    del pod["spec"]["resourceClaims"]
    pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] = str(cpu)
    pod["spec"] |= spec
    cluster.create("pods", pod)


def ungated(cluster):
    return sorted(pod["metadata"]["name"] for pod in cluster.pods() if not pod["spec"].get("schedulingGates"))


@pytest.mark.parametrize(("pool", "free"), [("gpus", 8), ("heads", 10)])
def test_drivers_without_claims_leave_the_cpu_of_one_application_s_executors(tmp_path, monkeypatch, pool, free):
    async def play(cluster):
        await serve(cluster, VOLCANO)
        cluster.patch("nodes", cluster.of("nodes")[0]["metadata"]["name"], {"metadata": {"labels": {"pool": "gpus"}}})
        head_pods.head_node(cluster)
        for name in "abcdefghij":
            plain_driver(cluster, name, 22, {"cpu": "66"}, nodeSelector={"pool": pool})
        await asyncio.sleep(30)
        assert ungated(cluster) == list("abcdefghij"[:free])
        warned = {
            event["involvedObject"]["name"] for event in cluster.of("events") if "CPU that the" in event["message"]
        }
        assert warned == set("abcdefghij"[free:])
        cluster.delete("pods", "a", 0)
        await asyncio.sleep(10)
        assert ungated(cluster) == list("abcdefghij"[1 : free + 1])

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.parametrize("amounts", [{"cpu": "200"}, {"memory": "1e400"}])
def test_an_application_that_can_not_get_its_executors_anyway_holds_no_driver_back(tmp_path, monkeypatch, amounts):
    async def play(cluster):
        await serve(cluster, VOLCANO)
        plain_driver(
            cluster, "service", 60, {}, nodeName=cluster.of("nodes")[0]["metadata"]["name"], schedulingGates=[]
        )
        cluster.patch("pods", "service", {"metadata": {"labels": {"spark-role": None}}})
        plain_driver(cluster, "a", 2, amounts)
        plain_driver(cluster, "b", 1, {"cpu": "3"})
        await asyncio.sleep(30)
        assert ungated(cluster) == ["a", "b", "service"]

    scenarios.run(tmp_path, monkeypatch, play)


def test_a_driver_leaves_the_gpus_of_its_pool_to_the_executors_of_an_earlier_one(tmp_path, monkeypatch):
    async def play(cluster):
        await serve(cluster, VOLCANO)
        cluster.patch("nodes", cluster.of("nodes")[0]["metadata"]["name"], {"metadata": {"labels": {"pool": "a"}}})
        for name in "ab":
            spec = {"minMember": 1, "minResources": {"nvidia.com/gpu": "8"}}
            cluster.create(STORAGE[VOLCANO], {"metadata": {"name": name}, "spec": spec})
            spark(cluster, name, "driver", 4, nodeSelector={"pool": "a"})
            await asyncio.sleep(10)
        assert running_pods(cluster) == {"a-driver"}
        spark(cluster, "a", "executor", 1, nodeSelector={levels.HOSTNAME: cluster.of("nodes")[1]["metadata"]["name"]})
        await asyncio.sleep(10)
        assert "b-driver" in running_pods(cluster), "its executors may run elsewhere"

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


async def important_group(cluster, cpu):
    """Make a gang of two pods with the priority 100 on its PodGroup alone."""
    await serve(cluster, VOLCANO)
    cluster.create("priorityclasses.scheduling.k8s.io", {"metadata": {"name": "high"}, "value": 100})
    cluster.create(STORAGE[VOLCANO], {"metadata": {"name": "g"}, "spec": {"minMember": 2, "priorityClassName": "high"}})
    for name in "ab":
        pod = live.pod(name, claim="gpus-1")
        pod["metadata"] |= marked(VOLCANO) | {"labels": {"gang": "g"}}
        pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] = str(cpu)
        cluster.create("pods", pod)
    await asyncio.sleep(20)


def test_a_master_keeps_its_gate_while_it_would_displace_a_more_important_group(tmp_path, monkeypatch):
    async def play(cluster):
        await important_group(cluster, 110)
        head_pods.pod(cluster, "x-head", 2, 0, 8)
        head_pods.pod(cluster, "x-0", 2, 1)
        await asyncio.sleep(60)
        assert ungated(cluster) == ["a", "b"] and "higher-priority gang default/group-g" in message(cluster, "gang-x")
        [condition] = cluster.store.get("pods", "default", "x-head")["status"]["conditions"]
        assert condition["reason"] == "Unschedulable"
        for name in "ab":
            cluster.delete("pods", name, 0)
        await asyncio.sleep(20)
        assert ungated(cluster) == ["x-0", "x-head"]

    scenarios.run(tmp_path, monkeypatch, play)


def test_a_more_important_group_that_need_not_leave_keeps_no_gang_from_evicting_others(tmp_path, monkeypatch):
    async def play(cluster):
        await important_group(cluster, 1)
        head_pods.pod(cluster, "low-0", 1, 4, 200)
        await asyncio.sleep(20)
        head_pods.pod(cluster, "x-head", 2, 0, 50)
        head_pods.pod(cluster, "x-0", 2, 4, 100)
        await asyncio.sleep(60)
        assert ungated(cluster) == ["a", "b", "x-0", "x-head"]

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.parametrize(("own", "other", "waits"), [(50, 100, True), (1, 200, False)])
def test_a_master_waits_if_kube_scheduler_would_spare_another_pod_rather_than_the_group(
    tmp_path, monkeypatch, own, other, waits
):
    async def play(cluster):
        await important_group(cluster, own)
        node = cluster.of("nodes")[0]["metadata"]["name"]
        head_pods.pod(cluster, "cpu-0", 1, 0, other, nodeName=node, schedulingGates=[], priority=5)
        head_pods.pod(cluster, "x-head", 2, 0, 50)
        head_pods.pod(cluster, "x-0", 2, 1)
        await asyncio.sleep(60)
        assert ("x-head" not in ungated(cluster)) == waits

    scenarios.run(tmp_path, monkeypatch, play)


def test_a_group_is_told_that_its_priority_evicts_no_pods_without_devices(tmp_path, monkeypatch):
    async def play(cluster):
        head_pods.pod(
            cluster, "cpu-0", 1, 0, 200, nodeName=cluster.of("nodes")[0]["metadata"]["name"], schedulingGates=[]
        )
        await important_group(cluster, 50)
        assert "set a priorityClassName on the pods too" in message(cluster, "group-g")

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.parametrize(("api", "warned"), [("batch.volcano.sh/v1alpha1", False), ("example.com/v1", True)])
def test_nobody_is_warned_of_the_amounts_that_volcano_s_controller_always_writes(tmp_path, monkeypatch, api, warned):
    async def play(cluster):
        await serve(cluster, VOLCANO)
        cluster.create(
            STORAGE[VOLCANO], {"metadata": {"name": "g"}, "spec": {"minMember": 1, "minResources": {"cpu": "1"}}}
        )
        pod = live.pod("a")
        pod["metadata"] |= marked(VOLCANO) | {"ownerReferences": [cluster.controller(api, "Job", "g")]}
        cluster.create("pods", pod)
        await asyncio.sleep(20)
        assert any("spec.minResources" in event["message"] for event in cluster.of("events")) == warned

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.parametrize(
    ("queue", "conditions", "words"),
    [
        ("", [], "names no queue"),
        ("q", ["PodsReady"], "the LocalQueue q"),
        ("q", ["QuotaReserved"], "conditions say why"),
    ],
)
def test_only_a_workload_that_kueue_has_judged_is_reported_to_tell_why(queue, conditions, words):
    status = {"conditions": [{"type": kind, "status": "False"} for kind in conditions]}
    metadata = {"namespace": "default", "name": "w", "uid": "w"}
    item = {"metadata": metadata, "spec": {"podSets": [], "queueName": queue}, "status": status}
    assert words in kueue_messages.state(kueue.read_workload(item))
