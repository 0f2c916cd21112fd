"""Node lists of the openb trace: GPUs of a model, CPU and memory; nothing is known about wiring or racks."""

import contextlib
from collections.abc import Iterator

from scheduler.core.model import fabrics
from scheduler.core.model.machine_models import catalog
from simulator.fleet import fleet_documents
from simulator.trace import jobs, tables

COLUMNS = ("sn", "cpu_milli", "memory_mib", "gpu", "model")


def read(source: tables.Table, rack_nodes: int = 0) -> fabrics.Fabric:
    """Make a fabric of a node list.

    Parameters
    ----------
    rack_nodes : int
        Nodes of a rack, in file order; 0 puts all nodes into one flat domain.

    Raises
    ------
    FleetError
    """
    with fleet_errors(source.file):
        return _read(source, rack_nodes)


@contextlib.contextmanager
def fleet_errors(file: str) -> Iterator[None]:
    """Raise what is wrong with a table, or with the fabric made of it, as a `FleetError`."""
    try:
        yield
    except jobs.TraceError as error:
        raise as_fleet_error(error) from error
    except fabrics.FabricError as error:
        raise fleet_documents.FleetError(str(error), file=file) from error


def as_fleet_error(error: jobs.TraceError) -> fleet_documents.FleetError:
    """Return the same fault as one of a fleet."""
    where = {"file": error.file, "field": error.field, "value": error.value, "remedy": error.remedy}
    return fleet_documents.FleetError(error.problem, line=error.line, **where)


def _read(source: tables.Table, rack_nodes: int) -> fabrics.Fabric:
    source = source.need(COLUMNS)
    names = source.names("sn")
    cpu = source.integers("cpu_milli", 0, 10_000_000)
    memory = source.integers("memory_mib", 0, 100_000_000)
    gpus = source.integers("gpu", 0, 16)
    model = source.text("model", "")
    unnamed = (gpus > 0) & (model.to_numpy() == "")
    if unnamed.any():
        raise source.error(int(unnamed.argmax()), "model", "a node with GPUs needs their model")
    nodes = {
        name: catalog.build_node_without_links(name, int(gpus[row]), model[row], int(cpu[row]), int(memory[row]))
        for row, name in enumerate(names.tolist())
    }
    if not rack_nodes:
        return fabrics.build_from_domain_paths(nodes, {}, ())
    width = len(str((len(nodes) - 1) // rack_nodes))
    paths = {name: (f"rack-{row // rack_nodes:0{width}d}",) for row, name in enumerate(nodes)}
    return fabrics.build_from_domain_paths(nodes, paths, ("rack",))
