"""Everyday reasons to wait, read as a user reads them."""

import asyncio
import random
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from scheduler.controller.messages import gang_messages
from scheduler.core.model import levels
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import operators
from scheduler.inputs.workloads.operators import jobsets, leader_worker_sets, volcano
from tests.scenarios.waiting.three_nodes import events, lived, submit
from tests.support import clocks, custom_resources, episodes, invariants, live, mock_clusters
from tests.support.mock_clusters import Gang, MockCluster
from tests.testbed.embedded import controllers

__all__ = ["lived"]  # fixtures

type Play = Callable[[MockCluster], Awaitable[None]]
N0, N1, N2 = (f"sim-b00-r00-n0{number}" for number in range(3))
OWN = {"labelSelector": {"matchLabels": {"gang": "w"}}}
SPREAD = OWN | {"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}


async def waits(
    cluster: MockCluster, size: int = 2, gpus: int = 8, cpu: str = "1", level: str = "", **spec: Any
) -> str:
    """Submit gang w, and return what its status says."""
    await asyncio.sleep(5)
    for number in range(size):
        pod = live.pod(f"w-{number}", "w", size, f"gpus-{gpus}", **({"required_level": level} if level else {}))
        pod["metadata"]["labels"] = {"gang": "w"}
        pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] = cpu
        cluster.create("pods", pod | {"spec": pod["spec"] | spec})
    return await status(cluster)


async def status(cluster: MockCluster) -> str:
    await asyncio.sleep(20)
    record = cluster.store.get(mock_clusters.RECORDS, "default", "gang-w")
    assert record is not None
    return f"{record['status']['reason']} | {record['status']['message']}"


def test_a_gang_lacks_gpus_on_its_own_nodes_and_follows_their_labels(lived):
    async def play(cluster: MockCluster) -> None:
        cluster.patch("nodes", N0, {"metadata": {"labels": {"pool": "x"}}})
        await submit(cluster, Gang("a", "bare", 1, 8, node=N0), Gang("b", "bare", 1, 8, node=N1))
        text = "gang default/gang-w lacks 2 GPUs on the nodes that it may use (only 1 of 3 nodes have pool=x)"
        text += "; wait for running workloads to end, or request fewer GPUs"
        assert await waits(cluster, gpus=1, nodeSelector={"pool": "x"}) == f"InsufficientGPUs | {text}"
        assert events(cluster, "GangWaiting") == [f"InsufficientGPUs: {text}"]
        cluster.patch("nodes", N1, {"metadata": {"labels": {"pool": "x"}}})
        assert "2 of 3 nodes" in await status(cluster)

    lived(play)


def test_closed_nodes_are_the_reason_only_where_waiting_does_not_help(lived):
    async def play(cluster: MockCluster) -> None:
        await submit(cluster, Gang("a", "bare", 1, 8, node=N2))
        cluster.taint(N0, mock_clusters.CORDONED, True)
        assert (await waits(cluster)).startswith("InsufficientGPUs")
        cluster.taint(N1, mock_clusters.CORDONED, True)
        text = await status(cluster)
        assert text.startswith("NodesClosed") and f"each of the nodes {N0}, {N1} is cordoned" in text
        cluster.ready(N1, False)
        cluster.taint(N1, mock_clusters.CORDONED, False)
        assert f"node {N0} is cordoned" in await status(cluster)
        assert cluster.home.further_causes("gang-w") == (f"node {N1} is not ready; repair or replace the node",)

    lived(play)


def test_tainted_gpus_are_not_called_scattered(lived):
    async def play(cluster: MockCluster) -> None:
        cluster.taint_device(N0, True)
        cluster.taint_device(N1, True)
        text = await waits(cluster)
        assert text.startswith("NodesClosed") and f"2 GPUs of {N0}, {N1} are unschedulable" in text and "xid=79" in text

    lived(play)


def test_a_gang_beside_free_gpus_waits_for_whoever_is_first_now(lived):
    async def play(cluster: MockCluster) -> None:
        await submit(cluster, Gang("a", "bare", 2, 8), Gang("b", "bare", 3, 8), Gang("c", "bare", 3, 8))
        assert "is waiting for its turn (behind gang default/gang-b)" in await waits(cluster, gpus=1)
        cluster.end("b")
        assert "(behind gang default/gang-c)" in await status(cluster)

    lived(play, queue="fifo")


@pytest.mark.parametrize(
    ("asked", "words"),
    [
        ({"size": 3, "cpu": "150"}, "CPUs (the shortage is for the first of 3 pods that do not fit)"),
        ({"gpus": 1, "cpu": "40", "level": "node"}, "enough devices are free, but their nodes lack CPU"),
    ],
)
def test_cpu_is_named_where_gpus_are_free(lived, asked, words):
    async def play(cluster: MockCluster) -> None:
        for node in (N0, N1, N2):
            container = {"name": "main", "image": "test", "resources": {"requests": {"cpu": "160"}}}
            spec = {"nodeName": node, "containers": [container]}
            # These are static pods. The message would name other pods instead, since their users can move them.
            uid = cluster.store.get("nodes", "", node)["metadata"]["uid"]
            owner = {"apiVersion": "v1", "kind": "Node", "name": node, "uid": uid, "controller": True}
            metadata = {"name": node, "labels": {"gang": "other"}, "ownerReferences": [owner]}
            cluster.create("pods", {"metadata": metadata, "spec": spec})
        assert words in await waits(cluster, **asked)

    lived(play)


APART = {"requiredDuringSchedulingIgnoredDuringExecution": [OWN | {"topologyKey": levels.HOSTNAME}]}


@pytest.mark.parametrize(
    ("rule", "words"),
    [
        (
            {"topologySpreadConstraints": [SPREAD | {"topologyKey": "row"}]},
            "spread allows only nodes with the label row",
        ),
        (
            {"topologySpreadConstraints": [SPREAD | {"topologyKey": levels.HOSTNAME}]},
            f"{N0}, where none of its pods fits",
        ),
        ({"affinity": {"podAntiAffinity": APART}}, "its podAntiAffinity allows only one of its pods for each"),
    ],
)
def test_a_rule_between_pods_is_named(lived, rule, words):
    async def play(cluster: MockCluster) -> None:
        await submit(cluster, Gang("a", "bare", 1, 8, node=N0))
        text = await waits(cluster, 4, 1, **rule)
        assert words in text and "no node can" not in text

    lived(play)


@pytest.mark.parametrize("ready", [True, False])
def test_a_node_whose_driver_never_ran_is_named_if_it_is_ready(lived, ready):
    async def play(cluster: MockCluster) -> None:
        cluster.withdraw(N0)
        cluster.ready(N0, ready)
        await cluster.restart()
        assert (await waits(cluster, 3)).endswith(f"check that their driver is running: {N0}") is ready
        cluster.ready(N0, not ready)
        assert ("their driver" in await status(cluster)) is not ready

    lived(play)


def test_a_tenant_that_the_quotas_file_lacks_is_told_so(lived, tmp_path):
    quotas = tmp_path / "quotas.yaml"
    quotas.write_text("{apiVersion: muster.dev/v1alpha1, kind: Quotas, spec: {tenants: [{name: a, nominal: 16}]}}")

    async def play(cluster: MockCluster) -> None:
        assert "--quotas names no tenant default" in await waits(cluster)

    lived(play, quotas=str(quotas))


def test_an_important_gang_learns_why_nobody_leaves_for_it(lived):
    async def play(cluster: MockCluster) -> None:
        await submit(cluster, Gang("a", "bare", 3, 8))
        text = await waits(cluster, priority=9, preemptionPolicy="Never")
        assert (
            "it cannot preempt these lower-priority workloads (it has preemptionPolicy: Never): gang default/gang-a"
            in text
        )

    lived(play)


def test_less_important_gangs_are_not_named_where_their_capacity_would_not_do(lived):
    async def play(cluster: MockCluster) -> None:
        await submit(cluster, Gang("a", "bare", 1, 8), Gang("b", "bare", 2, 8, priority=9))
        assert "lower-priority" not in await waits(cluster, priority=9, preemptionPolicy="Never")

    lived(play)


def test_a_node_that_is_away_is_not_reported_to_lack_a_driver(lived):
    async def play(cluster: MockCluster) -> None:
        await asyncio.sleep(5)
        cluster.withdraw(N0)
        assert f"{N0} is excluded (its devices are not published any more)" in await waits(cluster, 3)
        cluster.delete("nodes", N0)
        assert f"node {N0} was deleted" in await status(cluster)

    lived(play)


def test_the_new_pods_of_several_roles_lack_their_sum(lived):
    async def play(cluster: MockCluster) -> None:
        await submit(cluster, Gang("a", "bare", 2, 8), Gang("b", "bare", 3, 1))
        for number, role in enumerate("aaaaaabb"):
            pod = live.pod(f"w-{number}", "w", 8, "gpus-1", role=role, min_member="5")
            pod["metadata"]["labels"] = {"gang": "w"}
            cluster.create("pods", pod)
        assert "5 pods are running, 3 more are waiting: gang default/gang-w lacks 3 GPUs" in await status(cluster)

    lived(play)


def test_an_offer_does_not_hide_closed_nodes(lived):
    async def play(cluster: MockCluster) -> None:
        await submit(cluster, Gang("a", "bare", 1, 8, node=N2))
        cluster.taint(N0, mock_clusters.CORDONED, True)
        text = await waits(cluster, priority=9)
        assert "if other workloads were preempted" in text
        assert f"node {N0} is cordoned" in invariants.explained(cluster)["gang-w"]

    lived(play, preempt="offer")


def test_an_invalid_claim_is_reported_once(lived, monkeypatch):
    """The claim controller is a moment behind the pods."""
    make = controllers.Controllers._claims
    monkeypatch.setattr(
        controllers.Controllers, "_claims", lambda *given: asyncio.get_running_loop().call_later(1, make, *given)
    )

    async def play(cluster: MockCluster) -> None:
        cluster.create(mock_clusters.TEMPLATES, live.template("gpus-99", 99))
        await waits(cluster, gpus=99)
        [text] = events(cluster, "GangInvalid")
        assert "claim w-0-" in text

    lived(play)


@clocks.virtual
async def test_no_start_is_promised_by_the_run_of_an_unrelated_gang(tmp_path, monkeypatch):
    mock_clusters.quiet_scheduler(monkeypatch, looks_ahead=True)
    async with episodes.running_cluster(tmp_path, "hgx-h100=2", {}) as cluster:
        await submit(cluster, Gang("short", "job", 1, 1))
        for pod in cluster.pods("short"):
            cluster.patch("pods", pod["metadata"]["name"], {"status": {"phase": "Succeeded"}}, "status")
        await submit(cluster, Gang("long", "job", 2, 8))
        assert "expected" not in await waits(cluster)
        assert not events(cluster, "StartExpected")


@pytest.mark.parametrize("seed", range(3))
def test_statuses_agree_with_a_count_of_the_cluster(lived, seed):
    """Soon after each change, not only when the cluster has settled."""
    dice = random.Random(seed)

    async def play(cluster: MockCluster) -> None:
        for step in range(12):
            node, there = dice.choice((N0, N1, N2)), dice.random() < 0.6
            if step % 2:
                cluster.submit(Gang(f"g{step}", "bare", 2, dice.choice((2, 4, 8)), node=dice.choice(("", "", node))))
            elif step % 4:
                cluster.taint(node, dice.choice((mock_clusters.CORDONED, mock_clusters.SERVICE)), there)
            else:
                cluster.taint_device(node, there)
                cluster.end(dice.choice([*cluster.gangs, ""]))
            await asyncio.sleep(200)
            assert not list(invariants.faults(cluster))

    lived(play, queue=("skip", "fifo", "skip")[seed])


def test_a_gang_that_grows_pod_by_pod_gets_few_events_and_a_true_last_one(lived):
    async def play(cluster: MockCluster) -> None:
        await submit(cluster, Gang("a", "bare", 2, 8), *(Gang(name, "bare", 1, 1) for name in "bcdefgh"))
        cluster.submit(Gang("w", "bare", 7, 1, least=1))
        for name in "bcde":
            await asyncio.sleep(6)
            cluster.end(name)
        assert "5 pods are running, 2 more are waiting" in await status(cluster)
        await asyncio.sleep(60)
        waiting = (event for event in cluster.of("events") if event["reason"] == "GangWaiting")
        assert sorted({event["message"].partition(",")[0] for event in waiting}) == [
            "1 pod is running",
            "5 pods are running",
        ]

    lived(play)


def test_a_gang_learns_that_the_class_of_its_pod_group_evicts_nobody(lived):
    async def play(cluster: MockCluster) -> None:
        await custom_resources.install(cluster.home, operators.registry().kinds[volcano.KIND].api_version, "PodGroup")
        await cluster.restart()
        await submit(cluster, Gang("a", "bare", 3, 8))
        polite = {"metadata": {"name": "polite"}, "value": 9, "preemptionPolicy": "Never"}
        cluster.create("priorityclasses.scheduling.k8s.io", polite)
        spec = {"minMember": 1, "priorityClassName": "polite"}
        cluster.create("podgroups.scheduling.volcano.sh", {"metadata": {"name": "w"}, "spec": spec})
        pod = live.pod("w-0", claim="gpus-8")
        pod["metadata"]["labels"] = {"gang": "w"}
        pod["metadata"]["annotations"][volcano.GROUPS[0]] = "w"
        cluster.create("pods", pod)
        await asyncio.sleep(20)
        assert "the priority class of its PodGroup has preemptionPolicy: Never" in events(cluster, "GangWaiting")[-1]

    lived(play)


@pytest.mark.parametrize(
    ("label", "annotation", "kind"),
    [
        (leader_worker_sets.GROUP_KEY, leader_worker_sets.EXCLUSIVE, leader_worker_sets.KIND),
        (jobsets.JOB_KEY, jobsets.EXCLUSIVE, jobsets.KIND),
    ],
)
def test_exclusive_placement_is_called_as_users_wrote_it(lived, label, annotation, kind):
    async def play(cluster: MockCluster) -> None:
        for name, key in (("a-0", "8289a2"), ("w-0", "c045d7")):
            pod = live.pod(name, claim="gpus-1")
            pod["metadata"]["labels"] = {label: key}
            pod["metadata"]["annotations"][annotation] = levels.HOSTNAME
            others = [{"key": label, "operator": "Exists"}, {"key": label, "operator": "NotIn", "values": [key]}]
            term = {"topologyKey": levels.HOSTNAME, "labelSelector": {"matchExpressions": others}}
            pod["spec"]["affinity"] = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
            pod["spec"]["nodeSelector"] = {levels.HOSTNAME: N0}
            cluster.create("pods", pod)
            if name == "a-0":  # only a leader has the term
                follower = live.pod("a-1", claim="gpus-1")
                follower["metadata"]["labels"] = {label: key}
                follower["spec"]["nodeSelector"] = {levels.HOSTNAME: N0}
                cluster.create("pods", follower)
            await asyncio.sleep(10)
        text = events(cluster, "GangWaiting")[-1]
        assert f"exclusive-topology of a {kind}" in text and "c045d7" not in text and "podAntiAffinity" not in text
        assert text.count("exclusive-topology") == 1
        assert "the only node with the requested devices that has" in text

    lived(play)


def test_no_finalizer_is_blamed_while_a_kubelet_removes_an_ended_pod():
    owner = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "w", "uid": "w", "controller": True}
    item = live.pod("w-1") | {"status": {"phase": "Failed"}}
    item["metadata"] |= {"ownerReferences": [owner], "deletionTimestamp": "2026-01-01T00:00:00Z"}
    assert gang_messages.blocked_names([pods.read(item)]).endswith(": the kubelet has not yet removed w-1")


@pytest.mark.parametrize("others", [[], ["kueue.x-k8s.io/managed"]])
def test_no_finalizer_is_blamed_while_a_leader_waits_for_the_end_of_its_workers(others):
    """A LeaderWorkerSet restarts a group by deleting its leader in the foreground."""
    owner = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "m", "uid": "m", "controller": True}
    item = live.pod("m-0") | {"status": {"phase": "Failed"}}
    item["metadata"] |= {"ownerReferences": [owner], "deletionTimestamp": "2026-01-01T00:00:00Z"}
    item["metadata"]["finalizers"] = ["foregroundDeletion", *others]
    assert gang_messages.blocked_names([pods.read(item)]).endswith(": Kubernetes first deletes the dependents of m-0")


def test_an_ended_pod_is_named_whose_finalizer_blocks_its_successor(lived):
    async def play(cluster: MockCluster) -> None:
        cluster.create("statefulsets.apps", {"metadata": {"name": "w"}})
        uid = cluster.of("statefulsets.apps")[0]["metadata"]["uid"]
        owner = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "w", "uid": uid, "controller": True}
        for number in range(2):
            pod = live.pod(f"w-{number}", "w", 3, "gpus-8")
            pod["metadata"] |= {"labels": {"gang": "w"}, "ownerReferences": [owner], "finalizers": ["example.com/keep"]}
            cluster.create("pods", pod)
        cluster.patch("pods", "w-1", {"status": {"phase": "Failed"}}, "status")
        cluster.delete("pods", "w-1")
        await asyncio.sleep(60)
        assert "check the finalizers of w-1" in await status(cluster)

    lived(play)
