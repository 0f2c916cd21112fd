"""For a pod without a plan, the extender refuses only what a gang needs, and its scores yield to soft constraints.

PYTEST_DONT_REWRITE: a failed assertion would take minutes to print the whole scheduler.
"""

import asyncio
import json

import hypothesis
import pytest
from hypothesis import strategies

from scheduler.common.http import extender_messages
from scheduler.core.model import names
from scheduler.endpoints.extender import answers
from scheduler.programs.service import app
from tests.scenarios.differential import node_pools, sites
from tests.support import live, mock_clusters, rights_cases, scenarios, standbys
from tests.support.operator_manifests import template

pytestmark = pytest.mark.regression

NODES = ["a0", "a1", "a2"]
RULES = rights_cases.rules("new")
each_view = pytest.mark.parametrize("mirrored", [True, False], ids=["mirrored", "not-yet-mirrored"])


async def queued(site, mirrored=False, gpus=1, owner="", **spec):
    """Return a pod as kube-scheduler sends it. The mock of kube-scheduler does not bind it."""
    metadata = {"namespace": "default", "name": f"new{len(site.cluster.pods())}", "labels": {"app": "new"}}
    if owner:
        metadata["ownerReferences"] = [site.cluster.controller("apps/v1", owner, metadata["name"])]
    item = template(gpus, **spec) | {"metadata": metadata}
    if mirrored:
        item = site.cluster.create("pods", item)
    await asyncio.sleep(1)
    return extender_messages.read_preemption(json.dumps({"Pod": item}).encode()).pod


def extender(site):
    return site.cluster.home.scheduler.decisions()


def ranks(site, pod, nodes=NODES):
    return extender(site).ranks(pod, nodes).places.tolist()


def uids(site, node):
    return [pod["metadata"]["uid"] for pod in node_pools.pods_on(site.cluster, node)]


@each_view
def test_no_node_is_refused_that_kube_scheduler_offers(mirrored):
    async def play(site):
        for name, labels in (("slices", rights_cases.SLICES), ("mig", rights_cases.MIG)):
            node = node_pools.new_node(name, "a", 4)
            node["metadata"]["labels"] |= labels
            node_pools.join(site.cluster, node)
        site.cluster.taint("a1", mock_clusters.CORDONED, True)
        conditions = [{"type": "Ready", "status": "True"}, rights_cases.FAILURE]
        site.cluster.patch("nodes", "a2", {"status": {"conditions": conditions}}, "status")
        offered = [*NODES, "slices", "mig", "just-joined"]
        for node in offered[:-1]:
            site.cluster.bind_foreign(f"on-{node}", node, 2)
        await site.wait(4)
        pod = await queued(site, mirrored, **RULES["burn-in"])
        assert extender(site).filter(pod, offered).feasible == offered
        victims = {node: uids(site, node) for node in offered}
        assert extender(site).preempt(pod, victims) == victims
        whole, failed, slices, mig = ranks(site, pod, ["a0", "a2", "slices", "mig"])
        assert whole > slices == mig > failed

    sites.run(play, "aaa", managed=False)


@pytest.mark.parametrize("pools", ["", "aaa"], ids=["only-slices", "mixed"])
@pytest.mark.parametrize("gpus", [1, 2, 9, 10**18])
def test_the_advice_does_not_depend_on_whether_the_watch_has_delivered_the_pod(pools, gpus):
    async def play(site):
        for name in ("slices", "more-slices"):
            node = node_pools.new_node(name, "a", 4)
            node["metadata"]["labels"] |= rights_cases.SLICES
            node_pools.join(site.cluster, node)
        site.cluster.bind_foreign("old", "slices", 2)
        await site.wait(4)
        offered, advice = [*NODES[: len(pools)], "slices", "more-slices"], []
        for mirrored in (False, True):
            pod = await queued(site, mirrored, gpus)
            advice.append((ranks(site, pod, offered), extender(site).filter(pod, offered).feasible))
        assert advice[0] == advice[1]

    sites.run(play, pools, managed=False)


@each_view
def test_only_pods_without_preferences_are_packed(mirrored):
    async def play(site):
        site.cluster.bind_foreign("old", "a1", 1)
        plain = await queued(site, mirrored)
        assert ranks(site, plain)[1] == 3
        owners = [{"owner": "ReplicaSet"}, {"owner": "StatefulSet"}]
        for spec in (*owners, *(RULES[rule] for rule in ("liked", "spread", "apart", "together"))):
            assert ranks(site, await queued(site, mirrored, **spec)) == [0, 0, 0], spec
        site.cluster.create("pods", template(nodeName="a1", **RULES["apart"]) | {"metadata": {"name": "repels"}})
        assert ranks(site, await queued(site, mirrored)) == [0, 0, 0]

    sites.run(play, "aaa", managed=False)


@each_view
def test_a_pod_with_a_claim_is_packed(mirrored, tmp_path, monkeypatch):
    async def play(cluster):
        cluster.submit(mock_clusters.Gang("old", "job", 1, 2))
        await asyncio.sleep(5)
        nodes, [used] = scenarios.nodes(cluster), scenarios.nodes_of(cluster, "old")
        item = live.pod("new", claim="gpus-2", gated=False)
        item["metadata"] |= {"namespace": "default", "labels": {"gang": "new"}}
        sent = json.dumps({"Pod": cluster.create("pods", item) if mirrored else item}).encode()
        await asyncio.sleep(1)
        ranked = cluster.home.scheduler.decisions().ranks(extender_messages.read_preemption(sent).pod, nodes)
        assert ranked.places[nodes.index(used)] == len(nodes)

    scenarios.run(tmp_path, monkeypatch, play, fleet="hgx-h100=3")


def test_a_pod_gets_no_advice_while_neither_it_nor_its_template_is_mirrored(tmp_path, monkeypatch):
    async def play(cluster):
        await asyncio.sleep(1)
        sent = json.dumps({"Pod": live.pod("new", claim="just-created", gated=False)}).encode()
        pod, nodes = extender_messages.read_preemption(sent).pod, scenarios.nodes(cluster)
        decisions = cluster.home.scheduler.decisions()
        assert decisions.filter(pod, nodes).feasible == nodes
        assert not decisions.ranks(pod, nodes).places.any()

    scenarios.run(tmp_path, monkeypatch, play, fleet="hgx-h100=3")


@each_view
def test_prefer_no_schedule_outranks_packing_unless_it_is_tolerated_or_everywhere(mirrored):
    async def play(site):
        site.cluster.bind_foreign("old", "a1", 1)
        for node in NODES[1:]:
            site.cluster.taint(node, rights_cases.RELUCTANT, True)
        pod = await queued(site, mirrored)
        assert ranks(site, pod)[0] > 0 and ranks(site, pod)[1:] == [0, 0]
        assert ranks(site, pod, NODES[1:])[0] == 3
        assert ranks(site, await queued(site, mirrored, tolerations=[rights_cases.RELUCTANT]))[1] == 3

    sites.run(play, "aaa", managed=False)


def test_a_plan_is_protected_until_its_pods_are_bound_also_by_a_new_leader(monkeypatch):
    async def play(site):
        with monkeypatch.context() as slow:
            slow.setattr(node_pools, "schedule", lambda _: None)
            await site.train("train", 3, 6)
        for _ in range(2):
            large = await queued(site, gpus=4, priority=1000)
            assert extender(site).filter(large, NODES).hopeless == dict.fromkeys(NODES, answers.PLANNED)
            assert extender(site).preempt(large, {"a0": ["unknown"]}) == {}
            for spec in ({"gpus": 2}, {"gpus": 4, "priority": extender_messages.CRITICAL}):
                assert extender(site).filter(await queued(site, **spec), NODES).feasible == NODES
            await site.cluster.restart()
        await site.wait(4)
        assert extender(site).filter(large, NODES).feasible == NODES, "kube-scheduler counts bound pods itself"

    sites.run(play, "aaa")


def test_a_gang_that_waits_for_its_victims_yields_only_to_a_higher_priority():
    async def play(site):
        await site.train("low", 1, 4)
        await site.train("high", 1, 8, priority=100)
        assert extender(site).filter(await queued(site, priority=100), ["a0"]).feasible == []
        assert extender(site).filter(await queued(site, priority=101), ["a0"]).feasible == ["a0"]

    sites.run(play, "a")


@pytest.mark.parametrize(("notes", "losses"), [({names.MIN_MEMBER: "4"}, [4]), ({names.MIN_MEMBER: "2"}, [1, 2, 4])])
def test_a_preemption_leaves_no_gang_below_its_minimum(notes, losses):
    async def play(site):
        await site.train("train", 4, 2, annotations=notes)
        pod, running = await queued(site, priority=1000), uids(site, "a0")
        assert [lost for lost in range(1, 5) if extender(site).preempt(pod, {"a0": running[:lost]})] == losses

    sites.run(play, "a")


def test_a_malformed_rule_is_a_bad_request():
    async def play(site):
        for spec in ({"affinity": {"nodeAffinity": 3}}, {"tolerations": [{"key": 1}]}, {"gpus": "x"}):
            with pytest.raises(extender_messages.BadRequest, match="spec is malformed"):
                ranks(site, await queued(site, **spec))

    sites.run(play, "aaa")


@hypothesis.settings(max_examples=25, deadline=None)
@hypothesis.given(
    strategies.text(max_size=8)
    | strategies.integers()
    | strategies.sampled_from(["1e99", "1E", "9999999999999999999999", "0.5"])
)
@hypothesis.example("1.5")
@hypothesis.example("1e99")
@hypothesis.example("-1")
def test_any_amount_is_decided_or_refused(amount):
    async def play(site):
        try:
            verdict = extender(site).filter(await queued(site, gpus=amount), NODES)
        except extender_messages.BadRequest:
            return
        assert {*verdict.feasible, *verdict.failed, *verdict.hopeless} == set(NODES)

    sites.run(play, "aaa", managed=False)


def test_an_explanation_counts_no_full_node():
    async def play(site):
        site.cluster.bind_foreign("old", "a1", 8)
        asked = extender_messages.Pod(metadata=(await queued(site, mirrored=True)).metadata)
        assert extender(site).filter(asked, NODES).failed == {"a1": answers.TAKEN}

    sites.run(play, "aaa", managed=False)


def test_a_standby_lets_a_planned_pod_preempt_one_pod_of_an_older_job(monkeypatch):
    async def play(site):
        home = site.cluster.home
        await site.train("old", 2, 8)
        await site.manage()
        monkeypatch.setattr(node_pools, "schedule", lambda _: None)
        await site.train("urgent", 1, 8, priority=1000)
        [item] = site.cluster.pods("urgent")
        pod = extender_messages.read_preemption(json.dumps({"Pod": item}).encode()).pod
        node = extender(site).plans[pod.metadata.uid]
        victims = {node: uids(site, node)}
        await home.stop()
        await home.start(leader_elect=True)
        await site.wait(4)
        async with standbys.second(home, monkeypatch) as standby:
            await site.wait(2)
            assert not standby.scheduler.leading
            assert extender(site).preempt(pod, victims) == victims, "a new leader"
            assert standby.scheduler.decisions().preempt(pod, victims) == victims, "a standby"

    monkeypatch.setattr(app, "LEASE", {"lease_s": 600, "renew_s": 500.0, "retry_s": 0.5})
    sites.run(play, "aa", managed=False)
