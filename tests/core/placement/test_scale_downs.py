"""The order of a scale-down keeps a service redundant at every size, and vacates nodes as early as that allows."""

from collections import Counter

from hypothesis import given, strategies

from scheduler.core.placement import scale_downs
from scheduler.core.snapshot import snapshots
from tests.core.placement import fleets

NAMES = [f"{zone}{number}" for zone in "abc" for number in range(3)]
FLEET = fleets.fleet(
    {name: (name[0],) for name in NAMES}, {name: fleets.machine(name, 8, 32) for name in NAMES}, ("zone",)
)
NODES = strategies.lists(strategies.sampled_from(NAMES), min_size=2, max_size=20)


def sizes(nodes, spread, shared=(), partners=()):
    """Return the nodes of the remaining replicas at each size, largest first."""
    replicas = [scale_downs.Replica(FLEET.row[node], 1, node not in shared) for node in nodes]
    order = scale_downs.replica_removal_order(
        snapshots.empty(FLEET), replicas, spread, [FLEET.row[node] for node in partners]
    )
    assert sorted(order) == list(range(len(nodes)))
    return [[nodes[index] for index in order[gone:]] for gone in range(len(nodes))]


@given(NODES, strategies.sets(strategies.sampled_from(NAMES)), strategies.sampled_from(["redundant", "even"]))
def test_two_zones_and_two_nodes_remain(nodes, shared, spread):
    for left in sizes(nodes, spread, shared)[:-1]:
        for length in (1, 2):
            assert len({node[:length] for node in left}) >= min(2, len({node[:length] for node in nodes}))


@given(NODES)
def test_without_spread_each_size_takes_the_fewest_nodes(nodes):
    counts = sorted(Counter(nodes).values(), reverse=True)
    for left in sizes(nodes, "none"):
        assert sum(counts[: len(set(left)) - 1]) < len(left)


def test_services_that_share_full_nodes_leave_the_same_ones():
    full, rows = snapshots.empty(FLEET), [FLEET.row[node] for node in ("a0", "a1", "b0", "b1")] * 2
    for row in set(rows):
        full.take_allowing_overcommit(snapshots.Grant(row, 0xFF, snapshots.FULL))
    order = scale_downs.replica_removal_order(full, [scale_downs.Replica(row, 2, False) for row in rows], "redundant")
    left = {FLEET.nodes[rows[index]].name for index in order[4:]}
    assert len(left) == len({node[0] for node in left}) == 2


def test_replicas_of_whole_nodes_stay_in_three_zones():
    assert [len({node[0] for node in left}) for left in sizes(NAMES, "redundant")] == [3] * 7 + [2, 1]


@given(NODES, NODES)
def test_two_stages_end_in_pairs(prefill, decode):
    both = sizes(prefill, "redundant", partners=decode), sizes(decode, "redundant", partners=prefill)

    def common_zones(index):
        return len(set.intersection(*({node[0] for node in each[index]} for each in both)))

    assert [common_zones(-1), common_zones(-2)] == [min(count, common_zones(0)) for count in (1, 2)]
