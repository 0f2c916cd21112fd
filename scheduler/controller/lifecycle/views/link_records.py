"""Compares a gang's links with the best when it is placed, and keeps the result on its pods for later leaders."""

import zlib

import msgspec

from scheduler.controller.lifecycle import tracked_gangs
from scheduler.core.gang import state_views
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.model import names, plugin_resources
from scheduler.core.placement import placements
from scheduler.core.placement.links import comparisons
from scheduler.core.snapshot import topologies

MAX_BYTES = 2048
"""A longer annotation is not Muster's."""


class _Record(comparisons.Comparison, frozen=True, kw_only=True):
    """The value of the annotation. A pod keeps it when its gang changes, so `devices` says which placement it is about."""

    devices: str


def compare_now(
    machine: state_views.StateView, key: str, placement: placements.Placement, had_running_pods: bool
) -> comparisons.Comparison | None:
    """Compare a placement that has just been chosen, or return None if a later decision has already replaced it."""
    if key not in machine.placed_gangs or machine.placed_gangs[key].placement.grants != placement.grants:
        return None
    gang = machine.placed_gangs[key].gang
    reserved = [
        each.nodes
        for each in machine.reservations
        if not (
            each.is_reserved_for(gang)
            or (each.purpose is Purpose.CALENDAR and each.owner.tenant in machine.tenant_and_ancestors(gang.tenant))
        )
    ]
    moment = comparisons.ClusterAtPlacement(machine.snapshot, reserved, had_running_pods)
    return comparisons.rate_placement_link_quality(gang, placement, machine.scoring, machine.tiers, moment)


def annotation(fleet: topologies.Topology, gang: tracked_gangs.TrackedGang) -> str:
    """Return the value of `names.PLANNED_LINKS` for the gang's pods, or "" if a later leader can do without it."""
    if gang.links is None or gang.placement is None or gang.links.quality == "single":
        return ""
    record = _Record(
        quality=gang.links.quality, shortfalls=gang.links.shortfalls, devices=_digest(fleet, gang.placement)
    )
    return msgspec.json.encode(record).decode()


def restore(machine: state_views.StateView, gang: tracked_gangs.TrackedGang) -> comparisons.Comparison | None:
    """Return the comparison that is stored for the gang's present devices, or else a new one without reasons."""
    if (placement := gang.placement) is None:
        return None
    fleet = machine.scoring.topology
    for text in dict.fromkeys(pod.annotations.get(names.PLANNED_LINKS, "") for pod in gang.pods):
        if (record := _parse(text)) and record.devices == _digest(fleet, placement):
            shortfalls = tuple(_without_unknown_names(fleet, each) for each in record.shortfalls)
            return comparisons.Comparison(quality=record.quality, shortfalls=shortfalls)
    return comparisons.rate_placement_link_quality(placement.gang, placement, machine.scoring, machine.tiers)


def _parse(text: str) -> _Record | None:
    try:
        record = msgspec.json.decode(text, type=_Record) if 0 < len(text) <= MAX_BYTES else None
    except msgspec.DecodeError:
        return None
    if record is None or (record.quality == "worse") != bool(record.shortfalls):
        return None
    numbers = (number for each in record.shortfalls for number in (each.pods, each.best_mb_s))
    return record if all(0 <= number < 1 << 40 for number in numbers) else None


def _without_unknown_names(fleet: topologies.Topology, shortfall: comparisons.Shortfall) -> comparisons.Shortfall:
    """Users can edit the annotation, so only names that the cluster has are repeated."""
    return msgspec.structs.replace(
        shortfall,
        node=shortfall.node if shortfall.node in fleet.row else "",
        level=shortfall.level if shortfall.level in fleet.tree.levels else "",
    )


def _digest(fleet: topologies.Topology, placement: placements.Placement) -> str:
    """Identify a placement's devices. With a device plugin only their number counts, since each leader renumbers them."""
    device_keys = []
    for grant in placement.grants:
        node = fleet.nodes[grant.node]
        device_keys.append(
            (
                node.name,
                grant.mask.bit_count() if plugin_resources.is_device_plugin_node(node) else grant.mask,
                grant.nic_mask,
            )
        )
    return f"{zlib.crc32(msgspec.json.encode(sorted(device_keys))):08x}"
