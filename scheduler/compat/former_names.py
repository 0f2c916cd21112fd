"""The table of former names. The head of former_names.txt explains its rows."""

from pathlib import Path

FILE = Path(__file__).with_suffix(".txt")
PACKAGES = ("scheduler", "dra_driver", "simulator", "muster_gateway")
ARROW = " -> "

DOCUMENTED = (
    *("scheduler.gang.decision_machine", "scheduler.gang.events", "scheduler.messages.refusal_messages"),
    *("scheduler.model.gangs", "scheduler.model.reasons", "scheduler.model.requests", "scheduler.policies"),
    *("scheduler.placement.engine", "scheduler.placement.score.published", "scheduler.placement.scorings"),
    *("scheduler.snapshot.snapshots", "scheduler.snapshot.topologies"),
)
"""Former paths that the Python reference of a release listed. Importing them gives no warning."""

PROTOCOLS = "proto"
"""The former name of `dra_driver.protocols`."""
JSON_OBJECT = "scheduler.common.apiserver.json_objects.JsonObject"
JSON_DICT = "scheduler.common.apiserver.json_objects.JsonDict"
"""Release f5088670 offered these three constants here."""


def parse(text: str) -> tuple[dict[str, str], dict[str, dict[str, str]]]:
    """Parse the table of renamed Python names into the modules that moved, and the former names in each module."""
    modules: dict[str, str] = {}
    names: dict[str, dict[str, str]] = {}
    for line in text.splitlines():
        if not line or line.startswith("#"):
            continue
        old, arrow, new = line.partition(ARROW)
        if not arrow:
            raise ValueError(f"{FILE.name}: the row {line!r} has no arrow; write OLD{ARROW}NEW")
        module, _, name = old.partition(":")
        if name:
            names.setdefault(module, {})[name] = new
        else:
            modules[module] = new
    return modules, names


def is_path(target: str) -> bool:
    """Return whether a renamed object's new name is a dotted path into another module, rather than a name in the same module."""
    return "." in target and not target.lstrip("_")[0].isupper()


MODULES, NAMES = parse(FILE.read_text(encoding="utf-8"))
