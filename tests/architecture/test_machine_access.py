"""Only its drivers change a decision machine, and its parts do not know it."""

import inspect
import re
from pathlib import Path

from scheduler.core.gang import decision_machine
from scheduler.core.gang.capacity import cluster_capacity, foreign_pods, node_health
from scheduler.core.gang.parts import (
    disruption_limits,
    gang_allocations,
    node_faults,
    queues,
    reserved_capacity,
    run_times,
    scheduling_histories,
)
from scheduler.core.gang.tenants import quotas
from scheduler.core.snapshot import snapshots

SCHEDULER = Path(__file__).resolve().parents[2] / "scheduler"

DRIVE_COPIES = (
    "core/forecast/capacities",
    "core/forecast/queue_simulations",
    "core/forecast/policy_trials",
    "endpoints/explain/explain_capacities",
    "endpoints/explain/explain_whatif",
)
DRIVERS = (
    *DRIVE_COPIES,
    "record/",
    "kubectl/assess/starts",
    "programs/service/offline/usage",
    "programs/service/replica/terms",
)
"""The control loop drives the live machine through its journal, for which a bare machine may stand in."""

PARTS = {
    "capacity": cluster_capacity.ClusterCapacity,
    "disruptions": disruption_limits.DisruptionLimits,
    "faults": node_faults.NodeFaults,
    "foreign": foreign_pods.ForeignPods,
    "health": node_health.NodeHealth,
    "placed_gangs": gang_allocations.PlacedGangs,
    "ledger": quotas.Ledger,
    "queue": queues.Queue,
    "gang_history": scheduling_histories.SchedulingHistories,
    "reservations": reserved_capacity.Reservations,
    "run_time_history": run_times.RunTimes,
    "snapshot": snapshots.Snapshot,
}
CHANGES = re.compile(r"(add|assume|drop|expire|hold|occupy|put|remove|set|take|vacate)(_|$)")
"""The methods that change a part although they return something."""


def found(pattern: str, below: str = "", but: tuple[str, ...] = ()) -> list[str]:
    files = {path.relative_to(SCHEDULER).as_posix(): path for path in (SCHEDULER / below).rglob("*.py")}
    texts = {name: path.read_text() for name, path in files.items() if not name.startswith(but)}
    assert texts
    return [f"{name}: {match[0]}" for name, text in texts.items() for match in re.finditer(pattern, text)]


def test_only_drivers_have_more_than_a_view() -> None:
    whole = r"(?<!Journal \| )decision_machine\.Machine\b|machine_state\.MachineState"
    assert found(whole, but=("core/gang/", *DRIVERS)) == []
    assert (
        found(whole, "core/gang/queries")
        == found(whole, "core/gang/strategies")
        == found(whole, "core/gang/diagnosis")
        == []
    )


def test_no_part_is_changed_through_a_view() -> None:
    changes = (
        rf"{part}\.{name}"
        for part, kind in PARTS.items()
        for name, method in inspect.getmembers(kind, inspect.isfunction)
        if CHANGES.match(name) or inspect.signature(method).return_annotation is None
    )
    call = rf"\b(machine|state)(\.capacity)?\.({'|'.join(changes)})\("
    assert found(call, "core/gang/handlers")
    assert found(call, but=("core/gang/", *DRIVE_COPIES)) == []
    assert (
        found(call, "core/gang/queries")
        == found(call, "core/gang/strategies")
        == found(call, "core/gang/diagnosis")
        == []
    )


def test_no_part_knows_the_machine() -> None:
    for kind in PARTS.values():
        assert not {"decision_machine", "machine_state", "state_views"} & vars(inspect.getmodule(kind)).keys()


def test_the_machine_has_at_most_50_methods() -> None:
    sources = map(inspect.getsource, decision_machine.Machine.__mro__[:-1])
    assert sum(source.count("\n    def ") for source in sources) <= 50
