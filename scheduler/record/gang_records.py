"""Extracts one gang's history from the decision logs without replaying them.

Logs can take gigabytes, so lines that do not mention the gang are not decoded.
"""

import dataclasses
import datetime
import functools
import re
import time
import typing
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgspec

from scheduler.core.gang import effects, events
from scheduler.core.model import causes, gangs, node_constraints, plugin_resources, reasons
from scheduler.core.placement import placements
from scheduler.record import journals, lines, logs

BLOCK_BYTES = 1 << 20
"""The size of each read, small enough that searching it does not block other threads for long."""

ENDS = (events.GangFinished.__name__, events.GangCancelled.__name__)
"""The events after which the decision machine forgets a gang."""

FACT_TYPES = (causes.Cause, node_constraints.NodeConstraints, gangs.RolesApart, gangs.LabelRule)
"""The classes that can appear among the facts of a logged `Cause`."""

MOST_BYTES = 256 << 20
"""How many bytes of the newest logs are searched for gangs that have ended."""

_FLEET = rb'"kind":"TopologyChanged"|^\{"version":'
_END = re.compile(rb'"kind":"(?:%s)"' % "|".join(ENDS).encode())


@dataclass(frozen=True, slots=True)
class Step:
    """An event from the decision log, with the resulting scheduling actions on one gang.

    Attributes
    ----------
    at : float
        Unix time, accurate to about a second because it is derived from the log's start time.
    event : str
        The event's class name.
    is_own : bool
        Whether the event is about the gang itself.
    """

    at: float
    event: str
    is_own: bool
    follows: tuple[effects.Effect, ...]


@dataclass(slots=True)
class GangRecord:
    """The history of a gang's most recent run, which may span the logs of several leaders.

    Attributes
    ----------
    key : str
        ``namespace/name``.
    gang : Gang
        Its latest version.
    fleet : str
        The digest of the topology in which it was last placed, or "" if it never was.
    """

    key: str
    gang: gangs.Gang
    fleet: str = ""
    steps: list[Step] = field(default_factory=list)

    @property
    def placement(self) -> placements.Placement | None:
        """Return the gang's latest placement, or None if it never started."""
        started = (effects.Start, effects.Refill)
        places = [effect.placement for step in self.steps for effect in step.follows if isinstance(effect, started)]
        return places[-1] if places else None


class TooLong(LookupError):
    """The search timed out before reaching the oldest log. The message states how far back it got."""


def find(folder: Path, namespace: str, names: Sequence[str], most_s: float) -> GangRecord | None:
    """Search the decision logs for the latest run of a gang that matches `names`, or return None.

    Parameters
    ----------
    names : sequence of str
        Regular expressions. If several gangs match, the most recently logged one is returned.
    most_s : float
        After this many seconds, `TooLong` is raised instead of opening another log.
    """
    wanted = re.compile(b'"(%s/(?:%s))"' % (re.escape(namespace).encode(), "|".join(names).encode()))
    end, record = time.monotonic() + most_s, None
    for term in reversed(journals.terms(folder) if folder.is_dir() else []):
        if time.monotonic() > end:
            raise TooLong(f"the decision logs were searched back to {term.partition('-')[0]} only")
        records = _of_term(folder, term, wanted)
        if record is None:
            record = before = max(records.values(), key=lambda each: each.steps[-1].at, default=None)
        else:
            before = records.get(record.key)
            if before is not None:
                record.steps[:0] = before.steps
                record.fleet = record.fleet or before.fleet
        if record is not None and (before is None or before.steps[0].event != events.Adopted.__name__):
            break  # The gang was not yet running when this log began.
    return record


def ended(folder: Path, most: int) -> list[tuple[float, str]]:
    """Return ``(Unix time, name)`` of up to `most` ended gangs, newest first, from the newest `MOST_BYTES` of logs."""
    ended_gangs: list[tuple[float, str]] = []
    read = 0
    for term in reversed(journals.terms(folder) if folder.is_dir() else []):
        offset_s = _offset_s(folder, term)
        for path in reversed(journals.parts(folder, term)):
            read += path.stat().st_size
            ends = (msgspec.json.decode(line, type=_EndLine) for line in _matching([path], _END))
            ended_gangs += reversed([(line.now + offset_s, line.event.name) for line in ends])
            if len(ended_gangs) >= most or read > MOST_BYTES:
                return ended_gangs[:most]
    return ended_gangs


def node_devices(folder: Path, fleet: str) -> list[tuple[str, tuple[str, ...]]]:
    """Return the node names of a logged topology in row order, each with its GPU names, or raise `OSError`.

    GPUs of a device plugin are omitted.
    """
    nodes = msgspec.json.decode(journals.read_fleet(folder, fleet), type=_Fleet).nodes
    named = (
        (node.name, [gpu for gpu in node.gpus if not plugin_resources.resource_prefix_of_model(gpu.model.name)])
        for node in nodes
    )
    return [(name, tuple(gpu.device_name or f"gpu-{gpu.index}" for gpu in gpus)) for name, gpus in named]


class _Model(msgspec.Struct):
    name: str


class _Gpu(msgspec.Struct):
    index: int
    model: _Model
    device_name: str = ""


class _Node(msgspec.Struct):
    name: str
    gpus: list[_Gpu] = []


class _Fleet(msgspec.Struct):
    nodes: list[_Node]


class _EndEvent(msgspec.Struct):
    name: str


class _EndLine(msgspec.Struct):
    now: float
    event: _EndEvent


def _of_term(folder: Path, term: str, wanted: re.Pattern[bytes]) -> dict[str, GangRecord]:
    """Return the latest run of each gang whose key matches `wanted`, in the log of one leadership term."""
    fleet, offset_s = "", _offset_s(folder, term)
    records: dict[str, GangRecord] = {}
    for line in _matching(journals.parts(folder, term), re.compile(wanted.pattern + b"|" + _FLEET)):
        content = msgspec.json.decode(line)
        if "kind" not in content:  # The header line.
            fleet = content["scored"]["fleet"]
            continue
        if content["kind"] == events.TopologyChanged.__name__:
            fleet = content["event"]["scoring"]["fleet"]
        for key in dict.fromkeys(match.group(1).decode() for match in wanted.finditer(line)):
            _add(records, key, content, (offset_s, fleet))
    return {key: record for key, record in records.items() if record.steps}


def _add(records: dict[str, GangRecord], key: str, content: dict[str, Any], context: tuple[float, str]) -> None:
    """Add a decoded log line to the record of the gang `key`. A gang that reappears after ending gets a new record."""
    offset_s, fleet = context
    event = content["event"]
    own = event.get("gang")
    if isinstance(own, dict) and own["name"] == key:
        gang = lines.upgraded(msgspec.convert(own, gangs.Gang), own)
        record = records.get(key)
        if record is None or (record.steps and record.steps[-1].is_own and record.steps[-1].event in ENDS):
            record = records[key] = GangRecord(key, gang)
        record.gang = gang
    if key not in records:
        return
    record = records[key]
    is_own = key in (event.get("name"), own["name"] if isinstance(own, dict) else "")
    follows = tuple(_effect(each, record.gang) for each in content["effects"] if each["gang"] == key)
    if follows or is_own:
        record.steps.append(Step(content["now"] + offset_s, content["kind"], is_own, follows))
    if any(isinstance(effect, effects.Start | effects.Refill) for effect in follows):
        record.fleet = fleet


def _effect(content: dict[str, Any], gang: gangs.Gang) -> effects.Effect:
    """Rebuild a scheduling action, such as a start or eviction, from its logged JSON, substituting `gang` for its name."""
    made: effects.Effect = _made(logs.EFFECTS[content["kind"]], content, gang)
    return made


def _made(kind: type, content: dict[str, Any], gang: gangs.Gang) -> Any:
    """Build a dataclass of type `kind` from logged JSON, filling in `gang`, which the log omits or only names."""
    hints = _hints(kind)
    values: dict[str, Any] = {"gang": gang}
    for part in dataclasses.fields(kind):
        if part.name == "placement":
            values["placement"] = _made(placements.Placement, content["placement"], gang)
        elif hints[part.name] is reasons.Rejection:
            values[part.name] = _rejection(content[part.name])
        elif part.name != "gang" and part.name in content:
            values[part.name] = msgspec.convert(content[part.name], hints[part.name])
    return kind(**values)


def _rejection(content: dict[str, Any]) -> reasons.Rejection:
    """Rebuild from the log why a gang could not be placed. Log format 2 has plain text instead of structured causes."""
    found = _fact(content.get("causes", []))
    if detail := content.get("detail"):
        found = (causes.Cause.from_facts("Note", text=detail),)
    return dataclasses.replace(msgspec.convert(content | {"causes": ()}, reasons.Rejection), causes=found)


def _fact(value: Any) -> Any:
    """Rebuild a structured reason why a gang waits, or one of its parameters, from logged JSON.

    The JSON has no type tags, so classes are recognised by their fields.
    """
    if isinstance(value, list):
        return tuple(map(_fact, value))
    if not isinstance(value, dict):
        return value
    kind = next(kind for kind in FACT_TYPES if value.keys() <= _hints(kind).keys())
    made = msgspec.convert(value, kind)
    return dataclasses.replace(made, facts=_fact(value["facts"])) if isinstance(made, causes.Cause) else made


@functools.cache
def _hints(kind: type) -> dict[str, Any]:
    return typing.get_type_hints(kind)


def _offset_s(folder: Path, term: str) -> float:
    """Return the offset that converts a log's times to Unix time, taking its first event to be at the time in its name."""
    log = journals.lines(folder, term)
    next(log, b"")
    first = next(log, b"")
    try:
        began = datetime.datetime.strptime(term.partition("-")[0], "%Y%m%dT%H%M%S.%f").replace(tzinfo=datetime.UTC)
    except ValueError:  # The log was not written by the scheduler.
        return 0.0
    now: float = msgspec.json.decode(first)["now"] if first else 0.0
    return began.timestamp() - now


def _matching(parts: Iterable[Path], wanted: re.Pattern[bytes]) -> Iterator[bytes]:
    """Yield the complete lines of the files that contain a match of `wanted`."""
    for path in parts:
        with path.open("rb") as file:
            rest = b""
            while block := file.read(BLOCK_BYTES):
                block = rest + block
                end = block.rfind(b"\n") + 1
                rest, place = block[end:], 0
                while match := wanted.search(block, place, end):
                    begin = block.rfind(b"\n", 0, match.start()) + 1
                    place = block.index(b"\n", match.end() - 1) + 1
                    yield block[begin:place]
