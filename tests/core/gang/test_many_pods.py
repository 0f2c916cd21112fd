"""One event for many pods that hold the same leaves the machine as one event for each does."""

from dataclasses import replace

from hypothesis import given, settings, strategies

from scheduler.core.gang import events
from scheduler.core.snapshot import bulk, snapshots
from tests.support import small_core

NODES = strategies.sampled_from((*small_core.NAMES, "unknown"))
SMALLER = small_core.compiled(small_core.NAMES[1:])


def state(machine):
    snapshot, foreign = machine.snapshot, machine.foreign
    free = [array.tolist() for array in (snapshot.cpu_free, snapshot.memory_free, snapshot.pods_free, snapshot.up)]
    taken = {holder: (foreign.grant_charged_to(holder), pod.yields) for holder, pod in foreign._by_holder.items()}
    return (
        free,
        taken,
        {node: list(there) for node, there in foreign._by_node.items()},
        foreign.overcommitted_nodes,
        foreign._preemptible_priority_counts,
    )


@settings(max_examples=25)
@given(
    groups=strategies.lists(
        strategies.tuples(
            strategies.lists(NODES, min_size=bulk.MIN_GRANTS_TO_VECTORIZE, max_size=30),
            strategies.sampled_from((0, 500, 4000)),
            strategies.sampled_from((None, 0, 7)),
            strategies.sampled_from("abc"),
        ),
        min_size=1,
        max_size=3,
    ),
    waiting=NODES,
    cordoned=NODES,
)
def test_many_pods_at_once_hold_what_they_would_one_by_one(groups, waiting, cordoned):
    together, apart = small_core.core(), small_core.core()

    def both(event):
        together.handle(event, 0.0)
        apart.handle(event, 0.0)
        assert state(together) == state(apart)

    both(events.Occupied("pod/waits", waiting, snapshots.Grant(0, cpu_milli=15000), waits=5))
    both(events.NodeCordoned(cordoned))
    for nodes, cpu_milli, yields, name in groups:
        places = [(f"pod/{name}{number}", node) for number, node in enumerate(nodes)]
        first = events.Occupied(*places[0], snapshots.Grant(0, cpu_milli=cpu_milli, memory_mib=64), yields=yields)
        together.handle(replace(first, also_there=tuple(places[1:])), 0.0)
        for holder, node in places:
            apart.handle(replace(first, holder=holder, node=node), 0.0)
        assert state(together) == state(apart)
    both(events.Vacated(places[0][0]))
    both(events.TopologyChanged(SMALLER))
    both(events.Vacated(places[1][0], tuple(holder for holder, _ in places[2:])))
