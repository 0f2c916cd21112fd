"""What is cached about a fleet goes with it: a scheduler compiles a new one whenever a node comes or goes."""

import gc

from scheduler.core.placement import engine
from scheduler.core.snapshot import fleet_caches, node_masks, topologies
from tests.support.small_core import compiled, gang

GENERATIONS = 60


def test_former_fleets_are_not_kept() -> None:
    def alive() -> int:
        gc.collect()
        # `isinstance` raises for a dead weak proxy, which an earlier test may have left.
        return sum(type(each) is topologies.Topology for each in gc.get_objects())

    before = alive()
    for _ in range(GENERATIONS):
        scoring = compiled()
        assert engine.find_permanent_rejection(gang("large", 7), scoring) is not None
        node_masks.label_values_by_node(scoring.topology, "pool")
    assert alive() - before < GENERATIONS / 2


def test_each_fleet_has_its_own_answers_and_is_asked_once() -> None:
    asked = []

    @fleet_caches.cache_per_topology(4)
    def nodes(fleet: topologies.Topology, times: int) -> int:
        asked.append(times)
        return len(fleet.nodes) * times

    large, small = compiled().topology, compiled(["r0n0"]).topology
    assert [nodes(large, 2), nodes(small, 2), nodes(large, 2), nodes(small, times=3)] == [12, 2, 12, 3]
    assert asked == [2, 2, 3]
