"""Merges the topology requests in Muster's and Kueue's annotations on pods, templates and owners.

Annotations on pods or templates apply to their role. Annotations on the owner apply to the whole gang, except segments
and spread, which are defaults for each role. Equivalent annotations must agree. A segment is a run of consecutive pods
that share a domain.
"""

import itertools
import json
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from scheduler.common import bad_input
from scheduler.core.model import annotations, gangs, names, reasons
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, well_known

OWN = frozenset(
    (
        names.RANK,
        names.ROLE,
        names.DECISION,
        names.GANG_NAME,
        names.GANG_SIZE,
        names.CHECKPOINT,
        names.HOLD,
        names.REPLACE_UNHEALTHY,
        names.SAFE_TO_FORCE_DELETE,
    )
)
"""Annotations that may differ between the pods of a role, or that are checked elsewhere."""

_LABEL = re.compile(r"([a-z0-9][-a-z0-9.]*/)?[A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?", re.ASCII)

MAX_LAYERS = 3
"""The maximum number of nested slice layers that Kueue allows."""

KUEUE_LEVELS = (
    well_known.KUEUE_REQUIRED,
    well_known.KUEUE_PREFERRED,
    well_known.KUEUE_SLICE_LEVEL,
    well_known.KUEUE_SLICE_LAYERS,
)
"""Annotations of Kueue that name a level."""

KUEUE = (*KUEUE_LEVELS, well_known.KUEUE_UNCONSTRAINED, well_known.KUEUE_SLICE_SIZE, well_known.KUEUE_SET_GROUP)

KEYS = (names.REQUIRED_LEVEL, names.PREFERRED_LEVEL, names.SEGMENT_LEVEL, names.SPREAD_LEVEL, *KUEUE)
"""The annotations with which pods request a topology."""

SHARED = (*(key for key in annotations.READ_ANNOTATIONS if key not in OWN), *KUEUE)

type Notes = Mapping[str, str]


@dataclass(frozen=True, slots=True)
class TopologyRequest:
    """The merged topology request of one role. `together` names a Kueue pod set group that shares a domain."""

    constraint: gangs.TopologyConstraint
    segment: gangs.Segment | None
    spread: gangs.Spread | None
    together: str
    wishes: annotations.GangAnnotations

    @property
    def binds(self) -> bool:
        """Return whether the request constrains the placement of the pods relative to each other in any way."""
        return self.constraint != gangs.TopologyConstraint() or any((self.segment, self.spread, self.together))


def notes(part: gang_specs.RoleSpec, members: Sequence[pods.Pod]) -> Notes:
    """Return the annotations that apply to a role: its pods', plus any gang name label, or the template's without pods.

    Once the role has started, the newest pod's annotations win, because a rollout may be in progress.

    Raises
    ------
    BadInput
        Two pods of an unstarted role differ in a role-wide annotation.
    """
    if not members:
        return part.annotations
    latest = gang_specs.latest(members)
    first = latest or members[0]
    declared = {key: first.annotations.get(key) for key in SHARED}
    for other in members[1:] if latest is None else ():
        for key, value in declared.items():
            if value != other.annotations.get(key):
                raise bad_input.BadInput(
                    f"differs from that of pod {first.key}, {value or 'none'!r}",
                    file=f"pod {other.key}",
                    field=f"metadata.annotations[{key}]",
                    value=other.annotations.get(key, ""),
                    remedy=gang_specs.remedy(members, "set the same value on all pods of a role"),
                )
    label = first.labels.get(names.GANG_NAME)
    return {names.GANG_NAME: label, **first.annotations} if label else first.annotations


def of_role(pod_notes: Notes, owner: Notes, part: gang_specs.RoleSpec, count: int) -> TopologyRequest:
    """Build a role's topology request from its pods' annotations, its owner's annotations and its owner's spec.

    Raises
    ------
    BadInput, Contradiction
        Values are invalid or conflict. The message names the object, the field and the remedy.
    """
    where = part.where
    mine = annotations.parse_and_validate(pod_notes, where, includes_owner=False)
    annotations.parse_and_validate({**_ours(owner), **_ours(pod_notes)}, where)
    _check_unconstrained(pod_notes, where)
    required = same(
        (mine.required, names.REQUIRED_LEVEL),
        (_level(pod_notes, well_known.KUEUE_REQUIRED, where), well_known.KUEUE_REQUIRED),
        where,
    )
    preferred = same(
        (mine.preferred, names.PREFERRED_LEVEL),
        (_level(pod_notes, well_known.KUEUE_PREFERRED, where), well_known.KUEUE_PREFERRED),
        where,
    )
    if part.together:
        required = preferred = ""
    required = same((part.required, "the group's own topology"), (required, names.REQUIRED_LEVEL), where)
    above = annotations.parse_and_validate(owner, where, includes_owner=False)
    return TopologyRequest(
        constraint=gangs.TopologyConstraint(required, preferred),
        segment=_segment(pod_notes, mine, above, part, count),
        spread=_spread(mine, above, part),
        together=part.together or pod_notes.get(well_known.KUEUE_SET_GROUP, ""),
        wishes=mine,
    )


def same(first: tuple[str, str], other: tuple[str, str], where: str) -> str:
    """Return the non-empty value of two (value, field) pairs, or "". Raise `BadInput` if both are set and differ."""
    if first[0] and other[0] and first[0] != other[0]:
        raise bad_input.BadInput(
            f"is {other[0]!r}, but {first[1]} is {first[0]!r}",
            file=where,
            field=other[1],
            remedy="remove one of the two, or write the same level in both",
        )
    return first[0] or other[0]


def agreed[Value](values: Iterable[Value], where: str, key: str, updated: bool = False) -> Value | None:
    """Return the single distinct value in `values`, or None if there is none.

    Differing values raise `BadInput`, unless the gang is being `updated`, in which case the first value wins.
    """
    several = list(dict.fromkeys(values))
    if len(several) > 1 and not updated:
        each = " and ".join(str(value) for value in several[:3])
        raise bad_input.BadInput(
            f"has conflicting values: {each}",
            file=where,
            field=key,
            remedy="set it in one place, or to the same value everywhere",
        )
    return several[0] if several else None


def _ours(entries: Notes) -> dict[str, str]:
    return {key: value for key, value in entries.items() if key.startswith(names.PREFIX)}


def _level(pod_notes: Notes, key: str, where: str) -> str:
    """Return the validated node label key in the Kueue annotation `key`, or "" if the annotation is absent."""
    return "" if key not in pod_notes else _label(pod_notes[key], where, key)


def _label(text: object, where: str, key: str) -> str:
    if not isinstance(text, str) or len(text) > 317 or not _LABEL.fullmatch(text):
        remedy = "write the node label of a topology level, like example.com/rack"
        raise bad_input.BadInput(
            "is not a node label", file=where, field=key, value=str(text) or "(empty)", remedy=remedy
        )
    return text


def _check_unconstrained(pod_notes: Notes, where: str) -> None:
    free = pod_notes.get(well_known.KUEUE_UNCONSTRAINED, "false")
    if free not in ("true", "false"):
        raise bad_input.BadInput(
            "is not valid",
            file=where,
            field=well_known.KUEUE_UNCONSTRAINED,
            value=free,
            remedy='write "true"',
        )
    bound = [key for key in (well_known.KUEUE_REQUIRED, well_known.KUEUE_PREFERRED) if pod_notes.get(key)]
    if free == "true" and bound:
        raise bad_input.BadInput(
            f"excludes {bound[0]}", file=where, field=well_known.KUEUE_UNCONSTRAINED, remedy="remove one of the two"
        )


def _segment(
    pod_notes: Notes,
    mine: annotations.GangAnnotations,
    above: annotations.GangAnnotations,
    part: gang_specs.RoleSpec,
    count: int,
) -> gangs.Segment | None:
    """Return the constraint that each run of N consecutive pods of a role (a segment) shares a domain, or None.

    It comes from Muster's annotations, Kueue's slices or the owner's spec.

    The constraint is dropped if finished pods have made the count indivisible by the segment size. Any other
    indivisible count raises `Unfilled` if the group can grow, and `BadInput` if not.
    """
    own = mine if mine.segment_size else above
    ours = gangs.Segment(own.segment_size, own.segment_level) if own.segment_size and own.segment_level else None
    options = [segment for segment in (ours, _slice(pod_notes, part), part.segment) if segment is not None]
    segment = agreed(options, part.where, "segments (muster.dev/segment-size, Kueue's slices, the owner's subgroups)")
    if segment is None or not count % segment.size:
        return segment
    if _is_past_segments(pod_notes, part, count, segment.size):
        return None
    if part.grows:
        lacks = reasons.format_count(-count % segment.size, "more pod")
        raise gang_specs.Unfilled(
            f"{lacks}: segments of {segment.size} do not divide the {count} pods that request segments"
        )
    if part.followers and part.followers.level:
        raise bad_input.BadInput(
            "is not possible for a leader that starts before the other pods of its segment exist",
            file=part.where,
            field="segment size",
            value=str(segment.size),
            remedy="remove the segments, or start all pods at once: without exclusive-topology and LeaderReady",
        )
    raise bad_input.BadInput(
        f"of {segment.size} pods does not divide the role's {count}",
        file=part.where,
        field="segment size",
        value=str(segment.size),
        remedy="change the size of the segment or the number of pods",
    )


def _is_past_segments(pod_notes: Notes, part: gang_specs.RoleSpec, count: int, size: int) -> bool:
    """Return whether a role's pods once divided evenly into co-located groups of `size`, and their count has changed since.

    For unnamed roles, `part.full` may include the pods of other roles.
    """
    if part.role:
        return part.full != count and not part.full % size
    role = pod_notes.get(names.ROLE)
    own = [indexed.pod for indexed in part.indexed_pods if indexed.pod.annotations.get(names.ROLE) == role]
    placed = bool(own) and all(pod.is_finished_or_abandoned or pod.ungated or pod.node for pod in own)
    grown = part.full < len(part.slots) and not part.full % size  # as in a rolling update, pod by pod
    return placed or grown or any(map(gang_specs.has_succeeded, own))


def _slice(pod_notes: Notes, part: gang_specs.RoleSpec) -> gangs.Segment | None:
    """Parse Kueue's slice annotations into a constraint that keeps each slice of pods in one domain, or return None.

    The annotations give either a level and a size, or a list of nested layers.
    """
    level, size = (
        _level(pod_notes, well_known.KUEUE_SLICE_LEVEL, part.where),
        pod_notes.get(well_known.KUEUE_SLICE_SIZE),
    )
    if well_known.KUEUE_SLICE_LAYERS in pod_notes:
        return _layers(pod_notes[well_known.KUEUE_SLICE_LAYERS], part.where, bool(level or size))
    pods_each = gang_specs.written(size, part.where, well_known.KUEUE_SLICE_SIZE) or (part.slice_size if level else 0)
    if not level and not pods_each:
        return None
    if not (level and pods_each):
        missing = well_known.KUEUE_SLICE_SIZE if level else well_known.KUEUE_SLICE_LEVEL
        raise bad_input.BadInput("is missing", file=part.where, field=missing, remedy="set both, or neither")
    return gangs.Segment(pods_each, level)


def _layers(text: str, where: str, beside: bool) -> gangs.Segment | None:
    """Parse and validate Kueue's JSON list of nested slices. `beside` means that conflicting single-layer keys are set."""
    key = well_known.KUEUE_SLICE_LAYERS
    if beside:
        remedy = f"write either it or {well_known.KUEUE_SLICE_LEVEL} with {well_known.KUEUE_SLICE_SIZE}"
        raise bad_input.BadInput("is set together with slices of one layer", file=where, field=key, remedy=remedy)
    remedy = 'write [{"topology": LABEL, "size": PODS}] with one to three layers, the coarsest first'
    try:
        layers = [(layer["topology"], layer["size"]) for layer in json.loads(text[:4096])]
    except ValueError, TypeError, KeyError, RecursionError:
        raise bad_input.BadInput("is not a list of layers", file=where, field=key, value=text, remedy=remedy) from None
    slices = [(_label(level, where, key), gang_specs.amount(size, 0, where, key)) for level, size in layers]
    sizes = [size for _, size in slices]
    problem = ""
    if not 0 < len(slices) <= MAX_LAYERS:
        problem = f"has {len(slices)} layers"
    elif len(dict(slices)) < len(slices):
        problem = "names a level twice"
    elif not all(sizes):
        problem = "has a layer of size 0"
    elif any(around % size for around, size in itertools.pairwise(sizes)):
        problem = "has a layer that does not divide the one before it"
    if problem:
        raise bad_input.BadInput(problem, file=where, field=key, value=text, remedy=remedy)
    return gangs.build_nested_segment(slices)


def _spread(
    mine: annotations.GangAnnotations, above: annotations.GangAnnotations, part: gang_specs.RoleSpec
) -> gangs.Spread | None:
    own = mine if mine.spread_max else above
    ours = gangs.Spread(own.spread_level, own.spread_max) if own.spread_max and own.spread_level else None
    return agreed([spread for spread in (ours, part.spread) if spread], part.where, names.SPREAD_LEVEL)
