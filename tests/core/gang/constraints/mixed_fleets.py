"""A decision machine with nodes of several kinds."""

from scheduler.core.gang import decision_machine, events
from scheduler.core.model.machine_models import catalog
from scheduler.core.snapshot import snapshots
from tests.core.placement import fleets
from tests.support import installed


def machine(**kinds: str) -> decision_machine.Machine:
    """Return a machine with nodes of some kinds; the name of a node begins with that of its rack."""
    built = {name: catalog.build_node_of_model(kind, name) for name, kind in kinds.items()}
    fleet = fleets.fleet({name: ("b0", name[:2]) for name in built}, built)
    return decision_machine.Machine(fleets.compiled(fleet), installed.queue())


def occupy(core: decision_machine.Machine, node: str, mask: int) -> None:
    core.handle(events.Occupied(f"on {node}", node, snapshots.Grant(0, mask, snapshots.FULL)), 0)
