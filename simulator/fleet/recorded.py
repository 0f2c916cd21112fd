"""The nodes of a saved record. It describes every node that was ever seen, also those that others have replaced."""

import json
from pathlib import Path

from scheduler.model import fabrics
from scheduler.observer import records
from simulator.fleet import dump
from simulator.trace import content


def read(folder: Path) -> fabrics.Fabric:
    """Return the nodes that the cluster had when it last had the most, or raise `BadInput`."""
    path, state = folder / records.FLEET, read_state(folder)
    documents = content.documents(str(path), content.text(str(path), content.read(path)), records.RecordError)
    names = at_peak(state)
    try:
        items = [
            item
            for top in documents
            for item in top["items"]
            if (item["spec"].get("nodeName") or item["metadata"]["name"]) in names
        ]
    except (KeyError, TypeError, AttributeError) as error:
        remedy = "use the files of one record as they were saved"
        raise records.RecordError(f"not a dump of nodes: {error}", file=str(path), remedy=remedy) from error
    return dump.read(str(path), records.dump([json.dumps(item).encode() for item in items]), tuple(state.level_labels))


def read_state(folder: Path) -> records.State:
    """Read the state of a record, or raise `BadInput`."""
    if missing := [name for name in records.FILES if not (folder / name).is_file()]:
        remedy = "name a file, or a folder that kubectl muster report --save has written"
        raise records.RecordError(f"no record: {missing[0]} is missing", file=str(folder), remedy=remedy)
    path = folder / records.STATE
    return records.read_state(content.text(str(path), content.read(path)), str(path))


def at_peak(state: records.State) -> set[str]:
    """Return the most nodes that existed together. A cordoned or failed node counts, unless it never came back."""
    spans = {
        name: (history.in_service[0][0], history.in_service[-1][1] if history.gone_s else float("inf"))
        for name, history in state.nodes.items()
        if history.in_service
    }
    most, count, peak_s = 0, 0, 0.0
    for time_s, step in sorted(step for first, last in spans.values() for step in ((first, 1), (last, -1))):
        if (count := count + step) >= most and step > 0:
            most, peak_s = count, time_s
    return {name for name, (first, last) in spans.items() if first <= peak_s < last} or set(state.nodes)
