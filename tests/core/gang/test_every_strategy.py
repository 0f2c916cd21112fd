"""The table of rules against ways: each rule holds on each way by which a gang gets nodes or victims.

A new preference is a row of `RULES`, and a new `Way` needs a scene in `SCENES`.
"""

from dataclasses import replace
from unittest import mock

import pytest

from scheduler.core.gang import decision_machine, events
from scheduler.core.gang.handlers import commits
from scheduler.core.gang.parts.disruption_limits import Competitor
from scheduler.core.gang.strategies.proposals import Strategy
from scheduler.core.model import advance_reservations, devices, gangs, node_constraints
from scheduler.core.snapshot import snapshots
from tests.core.gang.three_racks import HIGH, LOW, MID, A, B, C, Site, scoring
from tests.core.placement import fleets
from tests.support.small_core import gang

SERVICE = gangs.ServiceName("ml", "Deployment", "own")
OTHER_MODEL = devices.GpuModel("OTHER", "Ampere", 40_000)


# Where a gang goes. It needs 3 GPUs on each of two nodes. The racks a and b have them at the same cost, until a rule
# tells the `good` one from the `bad` one. A rule returns the gang if it changes that.


def with_nodes(own, **fields):
    return gangs.map_node_constraints(own, lambda nodes: replace(nodes, **fields))


def required_affinity(site, own, good, bad):
    site.send(events.TopologyChanged(scoring(bad, labels=(("old", "true"),))))
    return with_nodes(own, selector=(node_constraints.Requirement("old", "DoesNotExist"),))


def preferred_affinity(site, own, good, bad):
    term = required_affinity(site, own, good, bad).roles[0].request.nodes.selector
    return with_nodes(own, preferred=((100, term),))


def soft_taint(site, own, good, bad):
    site.send(
        events.TopologyChanged(scoring(bad, labels=((node_constraints.AVOIDED_TAINTS_LABEL, "old:PreferNoSchedule"),)))
    )


def cordon(site, own, good, bad):
    for node in bad:
        site.send(events.NodeCordoned(node))


def booking(site, own, good, bad):
    site.send(events.CalendarChanged((advance_reservations.AdvanceReservation("repair", 2000, 9000, domains=bad),)))


def health_hint(site, own, good, bad):
    site.send(events.NodeSignalsChanged(bad[0], ("SysLogsXIDError",)))


def recent_repair(site, own, good, bad):
    site.send(events.LastRepairChanged(bad[0], 60.0))


def cached_weights(site, own, good, bad):
    replica = gangs.Replica("pool", service=SERVICE)
    site.run(gang("earlier", 2, 1, replica=replica), good)
    site.send(events.GangFinished("earlier"))
    return replace(own, replica=replica)


def nearness(site, own, good, bad):
    site.run(gang("prefill", 2, 0, priority=HIGH + 1, replica=gangs.Replica("pool", "prefill")), good)
    return replace(own, replica=gangs.Replica("pool", "decode", service=SERVICE))


def crossing(site, own, good, bad):
    site.send(events.TopologyChanged(scoring(apart=bad[0])))


def one_model(site, own, good, bad):
    site.send(events.TopologyChanged(scoring(bad[:1], gpus=fleets.machine(bad[0], 8, model=OTHER_MODEL).gpus)))


RULES = [required_affinity, cordon, booking, one_model, health_hint, recent_repair, preferred_affinity, soft_taint]
RULES += [cached_weights, nearness, crossing]


def start(site, own):
    site.fill(C, 8)
    site.submit(own)


def backfill(site, own):
    site.set(patience_s=1.0)
    site.fill(C, 8)
    starving = gang("starving", int(site.machine.snapshot.up.sum()) - len(C), 8, priority=HIGH, expected_s=60.0)
    site.submit(gangs.with_excluded_domains(replace(starving, mixes_models=True), C), waited_s=100.0)
    site.send(events.QueueAged())
    site.submit(replace(own, resumable=True))


def handover(site, own):
    site.fill(C, 8)
    site.run(gang("placeholder", 4, 4), A + B)
    site.submit(own, instead_of="placeholder")


def replacement(site, own):
    site.run(own, C[:2])
    cordon(site, own, (), C)
    site.send(events.GangChanged(own, (-1, -1)))


def growth(site, own):
    site.run(gangs.truncate_to_first_pods(own, 1), C[:1])
    cordon(site, own, (), C)
    site.send(events.GangChanged(replace(own, roles=(replace(own.roles[0], count=3),)), (0, -1, -1), evicts=True))


def terminating_pods(site, own):
    site.fill(C, 8)
    for node in A + B:
        site.send(events.Occupied(node, node, site.grant(node, 4)))
        site.send(events.Ending(node))
    site.submit(gang("rival", 1, 1))
    site.submit(own)


def unplanned_pods(site, own):
    for node in A + B:
        site.send(events.Occupied(node, node, site.grant(node, 4), plugin_priority=LOW))
    start(site, own)


def preemption(site, own, then=start):
    site.run(gang("victim", 4, 4, priority=LOW, tenant="borrower"), A + B)
    then(site, own)


def preempting_replacement(site, own):
    preemption(site, own, replacement)


def preempting_growth(site, own):
    preemption(site, own, growth)


def equal_victims(site, own, then=start):
    for nodes in A, B:
        victim, grants = gang(nodes[0], 2, 4, priority=LOW), tuple(site.grant(node, 4) for node in nodes)
        site.machine.handle(events.Adopted(victim, grants, ran_s=600.0), site.now)
    then(site, own)


def equal_victims_of_growth(site, own):
    equal_victims(site, own, growth)


def equal_pods_of_a_victim(site, own):
    site.run(gang("victim", 4, 4, priority=LOW, min_member=2), A + B)
    in_one_rack = "" if site.machine.scoring.policy.spec.run_time.crossing_percent else "rack"
    start(site, replace(own, constraint=gangs.TopologyConstraint(in_one_rack)))


def reclaim(site, own):
    site.set_quotas(fixed=48, owner=16, borrower=0)
    preemption(site, replace(own, tenant="owner", priority=0))


def longer_job(site, own):
    site.set(mode="quick")
    site.run(gang("victim", 4, 4, priority=HIGH, resumable=True, expected_s=1e6), A + B)
    site.now += 3600
    start(site, own)


def offer(site, own):
    site.set(preempt=False, offers=("preempt",))
    preemption(site, own)
    return site.machine.propose_evictions_to_start_gang("own", site.now).placement


def moved_gang(site, own, resumable=True):
    site.fill(C[2:], 8)
    site.run(replace(own, resumable=resumable), C[:2])
    site.now += 700
    site.submit(gang("large", 2, 8, priority=HIGH))


def defragmented_gang(site, own):
    site.set(defragment=True)
    moved_gang(site, own, resumable=False)


def gang_that_moves_others(site, own):
    site.fill(C, 6)
    site.run(gang("small", 4, 2, priority=HIGH, resumable=True, mixes_models=True), A + B)
    site.now += 700
    site.submit(own)


def moved_replica(site, own):
    site.set_quotas(fixed=32, web=8, owner=16)
    site.fill(C[2:], 8)
    site.run(replace(own, tenant="web", replica=own.replica or gangs.Replica("", service=SERVICE)), C[:2])
    site.send(events.ServiceChecked(SERVICE, (("own", node_constraints.NodeConstraints()),)))
    site.submit(gang("large", 2, 8, tenant="owner"))


SCENES = {
    Strategy.START: [start],
    Strategy.BACKFILL: [backfill],
    Strategy.HANDOVER: [handover],
    Strategy.REPAIR: [replacement, growth],
    Strategy.TERMINATING: [terminating_pods],
    Strategy.UNPLANNED: [unplanned_pods],
    Strategy.PREEMPTION: [
        *(preemption, reclaim, preempting_replacement, preempting_growth, longer_job, offer),
        *(equal_victims, equal_victims_of_growth, equal_pods_of_a_victim),
    ],
    Strategy.MOVE: [moved_gang, defragmented_gang, gang_that_moves_others],
    Strategy.REPLICA_MOVE: [moved_replica],
}


def applies(rule, scene):
    """The pods that a replica keeps say where it is, so its further pods have no preferences of a replica."""
    return not (rule in (cached_weights, nearness) and scene in (growth, preempting_growth, equal_victims_of_growth))


def test_every_strategy_is_in_the_table():
    assert all(SCENES.get(strategy) for strategy in Strategy)


@pytest.mark.parametrize(
    ("way", "scene", "rule"),
    [
        pytest.param(way, scene, rule, id=f"{scene.__name__}-{rule.__name__}")
        for way, scenes in SCENES.items()
        for scene in scenes
        for rule in RULES
        if applies(rule, scene)
    ],
)
def test_nodes(way, scene, rule):
    for good, bad in (A, B), (B, A):
        site, own = Site(), gang("own", 2, 3, priority=HIGH)
        site.fill(A + B, 4)
        own = rule(site, own, good, bad) or own
        with mock.patch.object(commits, "try_commit_proposal", wraps=commits.try_commit_proposal) as commit:
            offered = scene(site, own)
        assert site.nodes(offered) == list(good)
        assert [call.args[1].strategy for call in commit.call_args_list[:1]] == ([] if offered else [way])


# Who is evicted. One urgent pod needs a whole node of rack c. The gangs named "right" should go, and no other.

THREE, ONE = C[:3], C[3:]
SMALL = [("right1", 4, LOW, ONE), ("right2", 4, LOW, ONE)]
VICTIMS = {  # name, GPUs of a pod, priority, nodes, further fields
    "lowest priority": [("wrong", 8, MID, ONE), ("right", 8, LOW, THREE)],
    "smallest": [("wrong", 8, LOW, THREE), ("right", 8, LOW, ONE)],
    "protected": [("right", 8, MID, THREE), ("wrong", 8, LOW, ONE, {"preemptible": False})],
    "only two small": [("wrong", 8, HIGH, THREE), *SMALL],
    "two small of lower priority": [("wrong", 8, MID, THREE), *SMALL],
    "two small that lose less": [("wrong", 8, LOW, THREE), *SMALL],
    "budget": [("right", 8, MID, THREE), ("guarded", 8, LOW, ONE)],
    "soft limit": [("wrong", 8, LOW, THREE), ("right", 8, MID, ONE, {"soft_limit_s": 10.0})],
    "competitor": [("right", 8, MID, THREE), ("wrong", 8, LOW, ONE)],
    "tainted GPU": [("right", 8, MID, THREE), ("wrong", 8, LOW, ONE)],
}
FACTS = {
    "budget": events.BudgetsChanged("guarded", 1),
    "competitor": events.CompetitorsChanged(
        (Competitor("pod", gangs.with_excluded_domains(gang("pod", 1), THREE).roles[0].request, 1, HIGH),)
    ),
    "tainted GPU": events.DeviceFailed("c3", 0, evict=False),
}


@pytest.mark.parametrize("rule", VICTIMS)
@pytest.mark.parametrize("demand", ["new", "offer", "lost pod", "growth"])
def test_victims(demand, rule):
    site = Site(preempt=demand != "offer", offers=("preempt",))
    site.run(own := gang("own", 4, 8, priority=HIGH), A + B)
    for name, gpus, priority, nodes, *fields in VICTIMS[rule]:
        site.run(gang(name, len(nodes), gpus, priority=priority, preempts=False, **dict(*fields)), nodes)
    site.send(FACTS.get(rule, events.Tick()))
    if demand == "lost pod":
        site.send(events.NodeCordoned("b1"))
        site.send(events.GangChanged(own, (0, 1, 2, -1)))
    elif demand == "growth":
        site.send(events.GangChanged(gang("own", 5, 8, priority=HIGH, min_member=4), (0, 1, 2, 3, -1), evicts=True))
    else:
        site.submit(gang("new", 1, 8, priority=HIGH))
    if demand == "offer" and not site.evicted:
        site.evicted = {
            each.gang.name for each in site.machine.propose_evictions_to_start_gang("new", site.now).evicted_gangs
        }
    assert site.evicted == {name for name, *_ in VICTIMS[rule] if name.startswith("right")}


@pytest.mark.parametrize(
    "tie", [{"constraint": gangs.TopologyConstraint("rack")}, {"segment": gangs.Segment(2, "rack")}]
)
def test_a_lost_pod_that_is_tied_to_the_others_evicts_only_in_their_rack(tie):
    site, own = Site(), gang("own", 2, 8, priority=HIGH)
    site.run(own := replace(own, roles=(replace(own.roles[0], **tie),)), C[:2])
    site.fill(A + B[:1], 8)
    for name, gpus, priority, nodes in ("far", 8, 0, B[1:]), ("wrong", 8, MID, C[2:3]), *SMALL:
        site.run(gang(name, 1, gpus, priority=priority, preempts=False), nodes)
    site.send(events.NodeCordoned("c1"))
    site.send(events.GangChanged(own, (0, -1)))
    assert site.evicted == {"right1", "right2"} and site.nodes() == ["c0", "c3"]


def test_a_reservation_whose_pod_gets_a_sidecar_has_no_second_victim():
    site = Site(decision_machine.Machine)
    site.fill(B + C, 8)
    for node in A:
        site.run(gang(node, 1, 5, priority=LOW), [node])
    site.submit(gang("own", 1, 8, priority=HIGH))
    [node] = site.evicted
    site.send(events.Occupied("victim's pod", node, snapshots.Grant(0, 0b11111, snapshots.FULL)))
    site.send(events.Ending("victim's pod"))
    site.send(events.GangChanged(gang("own", 1, 8, cpu=1100, priority=HIGH)))
    site.send(events.Vacated("victim's pod"))
    assert site.evicted == {node} and site.nodes() == [node]


@pytest.mark.parametrize("rule", [health_hint, preferred_affinity, cached_weights])
def test_a_preference_chooses_no_dearer_victim(rule):
    site, own = Site(), gang("own", 2, 8, priority=HIGH)
    own = rule(site, own, A, B) or own
    site.run(gang("older", 2, 8, priority=LOW), A)
    site.run(gang("younger", 2, 8, priority=LOW), B)
    start(site, own)
    assert site.evicted == {"younger"}


@pytest.mark.parametrize("pod", ["unplanned", "without devices"])
def test_an_offer_names_the_gangs_that_a_preemption_evicts(pod):
    def site_with(**config):
        site = Site(**config)
        site.fill(B + C, 8)
        site.run(gang("victim", 1, 8, priority=MID), ["a0"])
        if pod == "unplanned":
            site.send(events.Occupied("pod", "a1", site.grant("a1", 8), plugin_priority=LOW))
        else:
            site.fill(["a1"], 8)
            cpus = snapshots.Grant(0, 0, snapshots.FULL, cpu_milli=100_000)
            site.send(events.Occupied("pod", "a0", cpus, yields=LOW))
        site.submit(gang("own", 1, 8, cpu=64_000, priority=HIGH))
        return site

    executed, asked = site_with(), site_with(preempt=False, offers=("preempt",))
    offered = asked.machine.propose_evictions_to_start_gang("own", asked.now)
    assert "own" in executed.machine.placed_gangs
    assert {each.gang.name for each in (offered.evicted_gangs if offered else ())} == executed.evicted


def test_a_backfilled_gang_is_placed_itself_although_an_equal_one_was():
    for good, bad in (A, B), (B, A):
        site = Site(mode="easy", preempt=False)
        own = cached_weights(site, gang("own", 2, 8, expected_s=300.0), good, bad)
        site.run(gang("running", 4, 8, expected_s=1000.0), C)
        site.submit(gang("head", 8, 8))
        site.submit(gang("too long", 2, 8, expected_s=5000.0, replica=gangs.Replica("other pool")))
        site.submit(own)
        assert site.nodes() == list(good)
