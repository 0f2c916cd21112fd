"""Replicas do not take a team's guaranteed nodes: they stay off idle ones, and move for a covered gang."""

import random

import pytest

from scheduler.core.model import names
from tests.scenarios.differential import sites
from tests.scenarios.differential.node_pools import name_of
from tests.scenarios.differential.service_controllers import ROLLING, STATEFUL
from tests.scenarios.preemption.team_sites import HIGH, LOW, run
from tests.support import custom_resources, disruption_budgets, mock_clusters

pytestmark = pytest.mark.slow

MOVE_AFTER_S = 300


@pytest.mark.parametrize(
    ("first", "rollouts"), [pytest.param((), 1, marks=pytest.mark.regression), (("pretrain",), 8)], ids=["new", "busy"]
)
def test_small_pods_and_rollouts_leave_both_teams_their_six_nodes(first, rollouts):
    async def play(teams):
        def used():
            return 16 - 6 * len(first) - len(teams.site.idle_nodes())

        await teams.submit(*first)
        chat = await teams.service("chat", "serving", 3, 4)
        await teams.job("notebook", "notebooks", 1, 1, annotations={names.PREEMPTIBLE: "false"})
        assert used() == 2
        every = [chat, await teams.service("embed", "serving", 4, 1), await teams.service("rank", "serving", 2, 2)]
        assert used() <= 4
        for service in (chat, *random.Random(1).choices(every, k=rollouts - 1)):
            service.restart()
            await teams.site.wait(70)
            assert len(service.updated()) == service.service.replicas and len(service.nodes()) > 1
            assert used() <= 4

    run(play)


async def scatter(teams, nodes, name="chat", **more):
    """Start a service with a replica of 2 GPUs on each of the numbered nodes."""
    service = await teams.service(name, "serving", 0, 2, **more)
    for count, node in enumerate(nodes, 1):
        others = [each for each in map(name_of, teams.cluster.of("nodes")) if each != f"a{node}"]
        for each in others:
            teams.cluster.taint(each, mock_clusters.CORDONED, True)
        service.scale(count)
        await teams.site.wait(6)
        for each in others:
            teams.cluster.taint(each, mock_clusters.CORDONED, False)
    assert sorted(service.nodes().elements()) == [f"a{node}" for node in nodes]
    return service


async def moves_for(teams, pods, services, tenant="speech", seconds=MOVE_AFTER_S + 120, restarts=False):
    """Submit a job of whole nodes, and count the replicas that go. No service may ever lack two."""
    seen, lost = set(), 0
    await teams.job("finetune", tenant, pods)
    for _ in range(0, seconds, sites.STEP_S):
        ready = {pod["metadata"]["uid"] for each in services for pod in each.ready()}
        seen |= ready
        if restarts and len(seen - ready) > lost:
            await teams.cluster.restart()
        lost = len(seen - ready)
        assert all(len(each.ready()) >= max(1, each.service.replicas - 1) for each in services)
        await teams.site.wait(sites.STEP_S)
    return lost


@pytest.mark.parametrize(
    ("more", "restarts"),
    [
        pytest.param({"priority": HIGH}, False, marks=pytest.mark.regression),
        ({"strategy": STATEFUL}, False),
        ({"strategy": ROLLING}, True),
        ({"strategy": STATEFUL}, True),
        ({"annotations": {names.NOTICE_PERIOD: "20s"}}, False),
    ],
    ids=["priority", "stateful", "new leader", "stateful and new leader", "notice"],
)
def test_a_covered_gang_moves_the_replicas_of_a_service_one_at_a_time(more, restarts):
    async def play(teams):
        chat = await scatter(teams, "001122", **more)
        assert await moves_for(teams, 2, [chat], restarts=restarts) == 2
        assert teams.running("finetune", "chat") == [2, 6] and len(chat.nodes()) == 2
        teams.site.assert_settled()

    run(play, 4, speech=16, serving=16)


def test_replicas_of_two_services_move_and_a_borrower_is_preempted():
    async def play(teams):
        services = [await scatter(teams, "012"), await scatter(teams, "012", "rank")]
        await teams.job("ablation", "vision", 1, 8, LOW)
        assert await moves_for(teams, 2, services) == 2
        assert teams.running("finetune", "ablation", "chat", "rank") == [2, 0, 3, 3]
        [moved] = teams.site.events("GangEvicted", "chat")
        assert "It will restart on a1" in moved and "Job default/finetune" in moved

    run(play, 4, speech=16, serving=16, vision=0)


def test_a_move_waits_for_the_disruption_budget():
    async def play(teams):
        await custom_resources.install(teams.cluster.home, "policy/v1", "PodDisruptionBudget")
        await teams.cluster.restart()
        chat, budget = await scatter(teams, "012"), disruption_budgets.budget("chat", 0)
        budget["spec"]["selector"] = {"matchLabels": {"gang": "chat"}}
        teams.cluster.create(disruption_budgets.BUDGETS, dict(budget))
        teams.cluster.patch(disruption_budgets.BUDGETS, "chat", {"status": budget["status"]}, "status")
        assert await moves_for(teams, 1, [chat]) == 0
        teams.cluster.patch(disruption_budgets.BUDGETS, "chat", {"status": {"disruptionsAllowed": 1}}, "status")
        await teams.site.wait(40)
        assert teams.running("finetune", "chat") == [1, 3]

    run(play, 3, speech=8, serving=16)


def test_no_replica_with_two_budgets_is_chosen_since_its_eviction_would_be_refused():
    async def play(teams):
        await custom_resources.install(teams.cluster.home, "policy/v1", "PodDisruptionBudget")
        await teams.cluster.restart()
        chat = await scatter(teams, "012")
        for name in ("chat", "all"):
            budget = disruption_budgets.budget(name, 1)
            budget["spec"]["selector"] = {"matchLabels": {"gang": "chat"}}
            teams.cluster.create(disruption_budgets.BUDGETS, dict(budget))
            teams.cluster.patch(disruption_budgets.BUDGETS, name, {"status": budget["status"]}, "status")
        assert await moves_for(teams, 1, [chat]) == 0 and not teams.site.events("GangEvicted")
        teams.cluster.delete(disruption_budgets.BUDGETS, "all")
        await teams.site.wait(40)
        assert teams.running("finetune", "chat") == [1, 3]

    run(play, 3, speech=8, serving=16)


@pytest.mark.parametrize(
    ("strategy", "lagging"),
    [(ROLLING, "availableReplicas"), (STATEFUL, "updatedReplicas"), (ROLLING, "observedGeneration")],
)
def test_a_move_waits_until_the_controller_reports_all_replicas_available_and_updated(strategy, lagging):
    async def play(teams):
        chat = await scatter(teams, "012", strategy=strategy)
        [item] = teams.cluster.of(chat.storage)
        status = {"observedGeneration": item["metadata"]["generation"], "availableReplicas": 3, "updatedReplicas": 3}
        teams.cluster.patch(chat.storage, "chat", {"status": status | {lagging: status[lagging] - 1}}, "status")
        assert await moves_for(teams, 1, [chat]) == 0
        teams.cluster.patch(chat.storage, "chat", {"status": status}, "status")
        await teams.site.wait(60)
        assert teams.running("finetune", "chat") == [1, 3]

    run(play, 3, speech=8, serving=16)


@pytest.mark.parametrize(
    "case", ["borrower", "no preemption", "unready", "only replicas", "one node left", "missing node", "no capacity"]
)
def test_no_replica_moves_in_vain_or_at_the_cost_of_its_service(case):
    async def play(teams):
        if case == "only replicas":
            services = [await scatter(teams, node, f"chat{node}") for node in "012"]
        else:
            services = [await scatter(teams, "000111222" if case == "no capacity" else "012")]
        if case == "unready":
            unready = {"status": {"conditions": [{"type": "Ready", "status": "False"}]}}
            teams.cluster.patch("pods", name_of(services[0].ready()[0]), unready, "status")
        if case == "missing node":
            teams.cluster.delete("nodes", "a3")
        pods, tenant = 3 if case == "one node left" else 2, "vision" if case == "borrower" else "speech"
        assert await moves_for(teams, pods, services, tenant, MOVE_AFTER_S + 20) == 0
        assert teams.running("finetune") == [0]

    run(play, 4, "offer" if case == "no preemption" else "execute", speech=24, serving=24, vision=0)
