"""The invariants of moving replicas for a covered gang, on random layouts."""

from collections import Counter

from hypothesis import example, given, settings
from hypothesis import strategies as st

from scheduler.core.gang import decision_machine, effects, events
from scheduler.core.model import gangs, node_constraints
from tests.core.gang.tenants import teams
from tests.core.gang.time_model import Days
from tests.support import installed
from tests.support.small_core import gang

NODES = [f"l{number}" for number in range(5)]
REPLICAS = st.lists(st.tuples(st.sampled_from("ab"), st.sampled_from(NODES), st.sampled_from([1, 1, 2])), min_size=5)
TIGHT = "a02 b01 a41 a31 b11 a41 a21 a32 a21"
"""Service, node and GPUs of each replica. After the first move, the cheapest nodes to clear lead nowhere."""


def named(service):
    return gangs.ServiceName("ml", "Deployment", service)


def scattered(replicas):
    """Start each replica on its node, if it fits there. Its name begins with that of its service."""
    tenants = teams.tenant("web", teams.quota(20)), teams.tenant("ml", teams.quota(12))
    config = installed.queue(tenants=tenants)
    days, used = Days(decision_machine.Machine(teams.cluster(len(NODES), 0), config)), Counter()
    for node in NODES:
        days.send(events.NodeCordoned(node))
    for number, (service, node, gpus) in enumerate(replicas):
        used[node] += gpus
        if used[node] <= 4:
            replica = gangs.Replica("", service=named(service))
            days.send(events.NodeUncordoned(node))
            days.submit(gang(f"{service}{number}", 1, gpus, tenant="web", serves=True, replica=replica))
            days.send(events.NodeCordoned(node))
    for node in NODES:
        days.send(events.NodeUncordoned(node))
    return days


@settings(max_examples=settings().max_examples // 5)
@given(REPLICAS, st.integers(1, 3), st.sampled_from(NODES), st.just(None))
@example([("a", node, 1) for node in NODES * 2], 2, "l0", 4)
@example([(each[0], f"l{each[1]}", int(each[2])) for each in TIGHT.split()], 2, "l2", 4)
def test_moves_keep_services_redundant_and_end_in_a_start(replicas, pods, suspect, expected):
    days = scattered(replicas)
    own = {service: [name for name in days.running if name[0] == service] for service in "ab"}

    def redundant():
        return {each for each in own if len({node for name in own[each] for node in days.running[name].nodes}) > 1}

    before = redundant()
    days.send(events.NodeSignalsChanged(suspect, ("Xid",), ()))
    days.until(1000)
    days.submit(gang("job", pods, 4, tenant="ml"))
    for _ in range(12):
        runs = len(days.runs)
        for service, names in own.items():
            ready = tuple((name, node_constraints.NodeConstraints()) for name in names if len(names) > 1)
            days.send(events.ServiceChecked(named(service), ready))
        days.until(days.now + 60)
        restarted = [run for run in days.runs[runs:] if run.gang.serves]
        assert len({run.gang.name[0] for run in restarted}) == len(restarted)
        assert days.waiting <= {"job"} and before <= redundant()
        assert not any(suspect in run.nodes for run in restarted)
    moved = [run.gang.name for run in days.runs if run.eviction is effects.Eviction.MOVED]
    assert len(set(moved)) == len(moved) and expected in (None, len(moved))
    assert "job" in days.running or not moved
