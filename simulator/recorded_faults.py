"""Reads the outages of nodes from a fault trace in the format of InfiniteHBD."""

import collections
import math
from pathlib import Path
from typing import Annotated, Literal

import pydantic

from scheduler.common import document
from simulator import faults
from simulator.trace import content, jobs

DAY_S = 86_400.0


class _Event(pydantic.BaseModel):
    model_config = pydantic.ConfigDict(coerce_numbers_to_str=True, str_strip_whitespace=True)

    node_id: Annotated[str, pydantic.Field(min_length=1)]
    event_time: Annotated[float, pydantic.Field(ge=0, allow_inf_nan=False)]
    event_type: Literal["fault_start", "fault_end"]

    @pydantic.field_validator("event_time")
    @classmethod
    def _in_days(cls, days: float) -> float:
        if days > 36_500:
            raise ValueError("it is more than a century; write days since the start of the record")
        return days


def is_trace(path: Path) -> bool:
    """Return whether a file has fault events, and is no Faults document."""
    try:
        head = content.head(str(path), content.read(path))
    except jobs.TraceError:
        return False
    return "node_id" in head and "apiVersion" not in head


def read(path: Path) -> tuple[faults.Outage, ...]:
    """Return the outages of a file, by their start. A fault without an end lasts for good.

    Raises
    ------
    TraceError
    """
    file = str(path)
    parts = content.documents(file, content.text(file, content.read(path)), jobs.TraceError)
    if len(parts) != 1 or not isinstance(parts[0], list):
        remedy = "write one JSON list of objects with node_id, event_time and event_type"
        raise jobs.TraceError("this is no list of fault events", file=file, remedy=remedy)
    source = document.of(file, parts[0], jobs.TraceError)
    listed = enumerate(source.check(pydantic.RootModel[list[_Event]]).root)
    began, outages = collections.defaultdict[str, list[float]](list), []
    for number, event in sorted(listed, key=lambda each: (each[1].event_time, each[1].event_type == "fault_end")):
        node, time = event.node_id, event.event_time * DAY_S
        if event.event_type == "fault_start":
            began[node].append(time)
        elif began[node]:
            outages.append(faults.Outage(began[node].pop(0), time, node))
        else:
            remedy = "add its fault_start, at time 0 if the fault is older than the record"
            raise source.fault((number, "node_id"), "a fault of this node ends that has not started", node, remedy)
    outages += (faults.Outage(time, math.inf, node) for node, times in began.items() for time in times)
    return tuple(sorted(outages))
