"""Parses ``Reservation`` documents, which reserve nodes for a tenant or for maintenance during a time window."""

import datetime
import re
import zoneinfo
from pathlib import Path
from typing import Annotated, Literal

import pydantic

from scheduler.common import bad_input, document
from scheduler.core.model import advance_reservations, node_constraints, time_limits
from scheduler.inputs.policies import envelopes

TIME = re.compile(
    r"(\d{4})-(\d\d?)-(\d\d?)(?:[Tt ] *(\d\d?):(\d\d)(?::(\d\d)(?:\.\d*)?)? *(?:(Z|z|UTC)|([-+])(\d\d?):?(\d\d)?)?)?",
    re.ASCII,
)
"""Matches RFC 3339 and YAML timestamps. The seconds, the zone and the time of day are optional."""

REMEDY = "write it as 2027-01-05T08:00:00Z, or as 2027-01-05 08:00 with spec.timeZone"


def _as_text(value: object) -> object:
    """Convert a date or an integer back to a string. YAML parses unquoted times and unitless durations as those types."""
    if isinstance(value, datetime.date):
        return value.isoformat()
    return str(value) if type(value) is int else value


Text = Annotated[str, pydantic.BeforeValidator(_as_text)]
Name = Annotated[str, pydantic.Field(min_length=1, max_length=253)]


class Spec(pydantic.BaseModel):
    """Which nodes are reserved, when, and for whom."""

    model_config = document.STRICT

    start: Text = pydantic.Field(
        description="When the reservation starts, such as 2027-01-05T08:00:00Z, or 2027-01-05 08:00 together with "
        "timeZone."
    )
    end: Text | None = pydantic.Field(
        None, description="When the reservation ends, in the same format as start. Set either end or duration."
    )
    duration: Text | None = pydantic.Field(None, description="How long the reservation lasts, such as 90m, 8h or 5d.")
    time_zone: str | None = pydantic.Field(
        None, description="The time zone of times that have no offset, such as Europe/Berlin."
    )
    tenant: Name | None = pydantic.Field(
        None,
        description="Only gangs of this tenant and its descendants may use the nodes. Set either tenant or "
        "maintenance.",
    )
    maintenance: bool = pydantic.Field(False, description="If true, no gang may use the nodes.")
    domains: list[Name] = pydantic.Field(
        [], description="Names of nodes, racks or blocks. A reserved node must be in one of them."
    )
    node_selector: dict[Name, str] = pydantic.Field({}, description="Labels that a reserved node must have.")
    gpu_model: Name | None = pydantic.Field(None, description="Only GPUs of this model count, such as H100.")
    gpus: Annotated[int, pydantic.Field(ge=1, le=10_000_000, strict=True)] | None = pydantic.Field(
        None,
        description="The number of GPUs to reserve; Muster chooses whole nodes. If omitted, all matching nodes are "
        "reserved.",
    )
    required_level: Name | None = pydantic.Field(
        None, description="Together with gpus: all reserved nodes must be in one domain of this topology level."
    )
    drain_before: Text = pydantic.Field(
        time_limits.format_duration(advance_reservations.DEFAULT_DRAIN_S),
        description=(
            "How long before the reservation starts Muster stops placing gangs with an unknown run time on the "
            "nodes. The default is 4h."
        ),
    )


class _Reservation(envelopes.Envelope[Literal["Reservation"], Name]):
    spec: Spec


def read(path: Path, error: type[bad_input.BadInput]) -> tuple[advance_reservations.AdvanceReservation, ...]:
    """Read the reservations of a file, as ``kubectl apply`` takes it.

    Raises
    ------
    BadInput
        Of the class `error`.
    """
    found: dict[str, advance_reservations.AdvanceReservation] = {}
    for source in document.read_objects(path, error):
        each = checked(source)
        if found.setdefault(each.name, each) is not each:
            raise source.fault(("metadata", "name"), "two reservations have this name", each.name, "rename one")
    return tuple(found.values())


def checked(source: document.Document) -> advance_reservations.AdvanceReservation:
    """Validate a Reservation document and convert it to an `AdvanceReservation`, or raise `BadInput`."""
    whole = source.check(_Reservation)
    spec = whole.spec
    if spec.maintenance == bool(spec.tenant):
        raise source.fault(
            ("spec", "tenant"),
            "a Reservation must be either for a tenant or for maintenance",
            remedy="set either tenant or maintenance: true",
        )
    if not (spec.domains or spec.node_selector or spec.gpu_model or spec.gpus):
        remedy = "set domains, nodeSelector, gpuModel or gpus; domains: [cluster] reserves all nodes"
        raise source.fault(("spec", "domains"), "no nodes are selected", remedy=remedy)
    if spec.required_level and not spec.gpus:
        raise source.fault(
            ("spec", "requiredLevel"), "needs spec.gpus", remedy="add it, or name the domain in spec.domains"
        )
    start, end = _times(source, spec)
    return advance_reservations.AdvanceReservation(
        whole.metadata.name,
        start,
        end,
        tenant=spec.tenant or "",
        selector=tuple(
            node_constraints.Requirement(key, "In", (value,)) for key, value in sorted(spec.node_selector.items())
        ),
        domains=tuple(spec.domains),
        gpus=spec.gpus or 0,
        gpu_model=spec.gpu_model or "",
        level=spec.required_level or "",
        drain_s=_duration_s(source, "drainBefore", spec.drain_before),
    )


def _times(source: document.Document, spec: Spec) -> tuple[float, float]:
    try:
        zone = zoneinfo.ZoneInfo(spec.time_zone) if spec.time_zone else None
    except zoneinfo.ZoneInfoNotFoundError, ValueError, OSError:
        remedy = "write a name such as Europe/Berlin, or an offset in each time"
        raise source.fault(("spec", "timeZone"), "unknown time zone", spec.time_zone, remedy) from None

    def read_time(field: str, text: str) -> float:
        try:
            return seconds(text, zone)
        except ValueError as problem:
            raise source.fault(("spec", field), str(problem), text, REMEDY) from None

    if (spec.end is None) == (spec.duration is None):
        raise source.fault(
            ("spec", "end"), "exactly one of end and duration is required", remedy="set either end or duration"
        )
    start = read_time("start", spec.start)
    end = (
        start + round(_duration_s(source, "duration", spec.duration))
        if spec.duration
        else read_time("end", spec.end or "")
    )
    if end <= start:
        field = "duration" if spec.duration else "end"
        raise source.fault(
            ("spec", field), "the end is not after the start", spec.duration or spec.end, "write a later end"
        )
    return start, end


def _duration_s(source: document.Document, field: str, text: str) -> float:
    try:
        return time_limits.parse_duration_s(text)
    except ValueError as remedy:
        raise source.fault(("spec", field), "is not a duration", text, str(remedy)) from None


def seconds(text: str, zone: datetime.tzinfo | None = None) -> float:
    """Return the whole seconds since 1970 of a time; `zone` is for one without an offset.

    An offset must agree with a named zone: a leftover `Z` would shift a local time by hours.

    >>> seconds("2023-11-14 23:13:20 +01:00"), seconds("2023-11-14", datetime.UTC)
    (1700000000.0, 1699920000.0)

    Raises
    ------
    ValueError
    """
    match = TIME.fullmatch(text.strip())
    if match is None:
        raise ValueError("is not a time")
    *parts, utc, sign, hours, minutes = match.groups()
    year, month, day, hour, minute, second = (int(part or 0) for part in parts)
    if not 1970 <= year <= 2200:
        raise ValueError("the year must be from 1970 to 2200")
    if utc or sign:
        offset = datetime.timedelta(hours=int(hours or 0), minutes=int(minutes or 0))
        if offset > datetime.timedelta(hours=14):
            raise ValueError("no time zone has this offset")
        named, zone = zone, datetime.timezone(-offset if sign == "-" else offset)
        written = datetime.datetime(year, month, day, hour, minute, second, tzinfo=zone)
        if isinstance(named, zoneinfo.ZoneInfo) and written.astimezone(named).utcoffset() != written.utcoffset():
            raise ValueError(f"its offset is not that of the time zone {named}")
    if zone is None:
        raise ValueError("has no time zone")
    moment = datetime.datetime(year, month, day, hour, minute, second, tzinfo=zone)
    if moment.utcoffset() != moment.replace(fold=1).utcoffset():
        raise ValueError("occurs twice or not at all, because the clocks change then")
    return moment.timestamp()
