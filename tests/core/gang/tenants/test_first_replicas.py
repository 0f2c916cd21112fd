"""At equal priority, a quota covers the first replica of every service and stage before any second one."""

import random

import pytest

from scheduler.core.gang import events
from scheduler.core.model import gangs
from tests.core.gang.tenants.teams import Teams, quota, tenant


def shared(nodes, of_services):
    tenants = tenant("ml", quota(4 * of_services)), tenant("train", quota(4 * (nodes - of_services)))
    return Teams.of(*tenants, nodes=(nodes, 0), mode="quick", preempt=True, fair_share_after_s=3600.0)


def serve(teams, service, stage="", **fields):
    """Add a replica. Services with a lower number are older."""
    name = gangs.ServiceName("ml", "Deployment", str(service))
    replica = gangs.Replica("pool" if stage else "", stage, service=name, created=float(service))
    return teams.submit("ml", serves=True, replica=replica, **fields)


@pytest.mark.parametrize("seed", range(20))
def test_a_reclaim_leaves_as_many_services_and_stages_as_the_quota_can_hold(seed):
    rng = random.Random(seed)
    teams = shared(8, covered := rng.randint(1, 5))
    kinds = rng.choices([(1, ""), (2, ""), (3, "prefill"), (3, "decode")], [4, 1, 2, 1], k=8)
    replicas = {serve(teams, *kind): kind for kind in kinds}
    teams.finish(ended := rng.choice(list(replicas)))
    del replicas[ended]
    teams.submit("train", *rng.choice([(1, 8 - covered), (8 - covered, 1)]))
    teams.handle(events.QueueAged(), 600)
    left = [kind for name, kind in replicas.items() if name in teams.holds]
    assert (len(left), len(teams.evictions)) == (covered, 7 - covered)
    assert len(set(left)) == min(covered, len(set(replicas.values())))


def test_a_higher_priority_covers_all_its_replicas_first():
    teams = shared(3, 2)
    low, _, _ = serve(teams, 1), serve(teams, 2, priority=1), serve(teams, 2, priority=1)
    teams.submit("train")
    assert [each.gang.name for each in teams.evictions] == [low]


def test_the_workers_of_a_first_replica_are_covered_with_their_leader():
    teams = shared(6, 4)
    groups = [{leader := serve(teams, service), serve(teams, service, parents=(leader,))} for service in (1, 1, 2)]
    teams.submit("train", pods=2)
    assert {each.gang.name for each in teams.evictions} == groups[1]


@pytest.mark.parametrize(("running", "claims"), [((1, 1), True), ((1, 2), False)])
def test_only_a_first_replica_reclaims_on_the_cover_of_a_second_one(running, claims):
    teams = shared(3, 2)
    for service in running:
        serve(teams, service)
    teams.submit("guest")
    further, first = serve(teams, 1), serve(teams, 3)
    assert (further in teams.holds, first in teams.holds) == (False, claims)
