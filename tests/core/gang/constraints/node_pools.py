"""A decision machine whose nodes are labelled with pools."""

from dataclasses import replace
from typing import Any

from scheduler.core.gang import decision_machine
from scheduler.core.placement import scorings
from tests.core.gang.spread_checks import GPUS
from tests.core.placement import fleets
from tests.support import installed
from tests.support.small_core import NAMES, compiled, nodes_of

POOL = dict(zip(NAMES, "aabbca", strict=True))


def core(**fields: Any) -> decision_machine.Machine:
    machines = {name: replace(fleets.machine(name, GPUS, 16), labels=(("pool", POOL[name]),)) for name in NAMES}
    fleet = fleets.fleet({name: ("b0", name[:2]) for name in NAMES}, machines)
    scoring = scorings.compile_scoring(compiled().policy, fleet)
    return decision_machine.Machine(scoring, installed.queue(**fields))


def pools(machine: decision_machine.Machine, name: str) -> str:
    return "".join(sorted(POOL[node] for node in nodes_of(machine.placed_gangs[name].placement, machine)))
