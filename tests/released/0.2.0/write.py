"""Writes what release 0.2.0 offers; see README.md."""

import importlib
import json
import re
from pathlib import Path
from types import SimpleNamespace

import writers

earlier = writers.earlier("write")

CALLED = {
    "scheduler.gang.decision_machine": "Machine",
    "scheduler.gang.events": "GangSubmitted",
    "scheduler.messages.refusal_messages": "text",
    "scheduler.model.gangs": "Gang Role TopologyConstraint",
    "scheduler.model.requests": "PodRequest",
    "scheduler.placement.engine": "place",
    "scheduler.placement.score.published": "best_fit_gpu",
    "scheduler.placement.scorings": "add_rule compile_scoring",
    "scheduler.policies": "load",
    "scheduler.record.journals": "Journal",
    "scheduler.record.ledger": "check",
    "scheduler.record.logs": "open_log",
    "scheduler.record.replays": "replay",
    "scheduler.snapshot.snapshots": "empty",
    "scheduler.snapshot.topologies": "compile_topology",
    "simulator.fleet.fleets": "read",
    "simulator.replay": "Replay",
    "simulator.report.figures": "measures",
    "simulator.trace.traces": "read",
}
"""The functions and classes that docs/reference/python.md calls."""

MEMBERS = {
    "scheduler.model.gangs.Role": "request",
    "scheduler.model.nodes.NodeTopology": "name",
    "scheduler.model.reasons.Rejection": "causes missing nearest reason resource",
    "scheduler.placement.placements.Placement": "grants members",
    "scheduler.record.journals.Journal": "close handle",
    "scheduler.record.logs.Decision": "gang grants kind",
    "scheduler.record.logs.Entry": "decisions now",
    "scheduler.record.logs.Log": "entries",
    "scheduler.record.replays.Replayed": "differences",
    "scheduler.snapshot.snapshots.Grant": "gpus node",
    "scheduler.snapshot.snapshots.Snapshot": "cpu_free gpu_free memory_free release take",
    "scheduler.snapshot.topologies.Topology": "nodes",
    "simulator.outcomes.Outcome": "jobs",
    "simulator.outcomes.Jobs": "wait_s",
    "simulator.replay.Replay": "run",
}
"""The members that the page uses."""


def page(name: str) -> str:
    return Path(f"docs/reference/{name}.md").read_text()


def write_python(out: Path) -> None:
    """Write the names that the manual lists. All others that are new in this release are internal."""
    names: dict[str, dict] = {}
    for module, called in CALLED.items():
        for name in called.split():
            assert f"{module.rpartition('.')[2]}.{name}(" in page("python"), name
            parameters = earlier.public_names.parameters(getattr(importlib.import_module(module), name))
            names.setdefault(module, {})[name] = {"parameters": parameters}
    del names["scheduler.gang.decision_machine"]["Machine"]["parameters"][3:]  # the others are its internal state
    for path, used in MEMBERS.items():
        module, _, name = path.rpartition(".")
        whole = earlier.public_names.describe(getattr(importlib.import_module(module), name))
        members = dict.fromkeys((*whole.get("fields", ()), *whole.get("attributes", ()))) | whole["members"]
        names.setdefault(module, {}).setdefault(name, {})["members"] = {each: members[each] for each in used.split()}
    earlier.put_json(out / "public_names.json", names)


def write_names(out: Path) -> None:
    """Write the keys of annotations and labels without the constants that hold them, which are internal."""
    earlier.write_names(out)
    names = json.loads((out / "names.json").read_text())
    values = sorted({*names["constants"].values(), *names["keys"].values()})
    earlier.put_json(out / "names.json", {"values": values, "reasons": names["reasons"]})


def write_reasons(out: Path) -> None:
    """Write the reason codes that the manual lists."""
    scheduler_events, _, driver_events = page("events").partition("\n## Driver\n")
    heading = re.compile(r"^### (\w+)", re.M)
    refusals = re.findall(r"^\| ([^|]+) \|", page("gateway-identity").partition("## Reasons for a 401")[2], re.M)
    codes = {
        "scheduler": heading.findall(page("reasons") + scheduler_events),
        "dra_driver": heading.findall(driver_events),
        "muster_gateway": re.findall(r"`([a-z-]+)`", " ".join(refusals)),
    }
    earlier.put_json(out / "reasons.json", {package: sorted(set(some)) for package, some in codes.items()})


async def write_routes(out: Path) -> None:
    """Write the routes and the metrics of all programs."""
    rows = re.findall(r"^\| `(\w+)` \| (counter|gauge|histogram) \|([^|]*)\|", page("metrics"), re.M)
    earlier.test_docs.rows = lambda: [
        SimpleNamespace(name=name, kind=kind, labels=re.findall(r"`(\w+)`", labels)) for name, kind, labels in rows
    ]
    await earlier.write_routes(out)


if __name__ == "__main__":
    parts = (write_python, earlier.write_commands, write_names, write_reasons, write_routes, earlier.write_chart)
    writers.main({part.__name__.removeprefix("write_"): (part, "") for part in parts})
