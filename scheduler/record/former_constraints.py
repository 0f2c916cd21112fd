"""Migrates the ``device_constraints`` of requests in decision logs up to 0.8.0 to `DeviceRules`.

Those constraints named a field of the topology. All of a pod's constraints covered the same devices, in equal sets.
"""

from collections.abc import Hashable, Mapping, Sequence
from dataclasses import replace
from typing import Any

import msgspec

from scheduler.core.gang import events
from scheduler.core.model import devices, nodes, requests
from scheduler.core.model.device_rules import (
    GPU,
    NIC,
    OTHER,
    Candidate,
    Constraint,
    DeviceRequest,
    DeviceRules,
    model_of,
)
from scheduler.core.model.resource_slices import device_attributes

MARK = b'"device_constraints":[{'
"""The bytes by which a line shows that it needs the migration."""

type Fields = Mapping[str, Any]


def upgraded(event: events.Event, line: bytes, machines: Sequence[nodes.NodeTopology]) -> events.Event:
    """Return an event that was decoded from a log `line`, with rules for its gang's constraints on the `machines`."""
    if not isinstance(event, events.GangSubmitted | events.GangChanged | events.GangHidden | events.Adopted):
        return event
    each = zip(event.gang.roles, msgspec.json.decode(line)["event"]["gang"]["roles"], strict=True)
    roles = tuple(replace(role, request=_request(role.request, was["request"], machines)) for role, was in each)
    return replace(event, gang=replace(event.gang, roles=roles))


def _request(pod: requests.PodRequest, fields: Fields, machines: Sequence[nodes.NodeTopology]) -> requests.PodRequest:
    each = zip(pod.alternatives, fields.get("alternatives", ()), strict=True)
    alike: dict[DeviceRules, list[nodes.NodeTopology]] = {}
    for machine in machines if fields.get("device_constraints") else ():
        alike.setdefault(_rules(pod, fields["device_constraints"], machine), []).append(machine)
    listed = [replace(rules, nodes=tuple(machine.name for machine in own)) for rules, own in alike.items()]
    for_new_nodes = {model_of(own[0]): replace(rules, model=model_of(own[0])) for rules, own in alike.items()}
    alternatives = tuple(_request(other, was, machines) for other, was in each)
    return replace(pod, device_rules=(*listed, *for_new_nodes.values()), alternatives=alternatives)


def _rules(pod: requests.PodRequest, former: Sequence[Fields], machine: nodes.NodeTopology) -> DeviceRules:
    first, sets = former[0], former[0].get("sets", 1)
    own_nics = tuple(nic for nic in machine.nics if not nic.driver)
    context = device_attributes.build_nvlink_context(replace(machine, nics=own_nics), lists=False, shares=False)
    groups: dict[tuple[Hashable, ...], int] = {}
    asked = []
    for kind, count, own in ((GPU, pod.gpus, machine.gpus), (NIC, pod.nics, machine.nics)):
        if not first.get(f"{kind}s", True):
            asked += [DeviceRequest(kind, count, tuple(Candidate(device.index) for device in own))] * bool(count)
            continue
        values = {device.index: tuple(_value(context, device, each["attribute"]) for each in former) for device in own}
        able = {index: groups.setdefault(key, len(groups)) for index, key in values.items() if None not in key}
        is_spread = kind == GPU and pod.kind is requests.RequestKind.SHARE
        candidates = tuple(Candidate(i, ((group,), (i,))[: 1 + is_spread]) for i, group in able.items())
        asked += [
            DeviceRequest(kind, count // sets, candidates, (n, sets)[: 1 + is_spread]) for n in range(sets) if count
        ]
    cpus = tuple(
        Candidate(values=(there,), takes=((resource, amount),))
        for numa, resource, amount in first.get("takes", ())
        if (there := tuple(group for key, group in groups.items() if key[0] == numa))
    )
    asked += [DeviceRequest(OTHER, 1, cpus, (n,)) for n in range(sets) if first.get("takes")]
    named = Constraint(" and ".join(each["attribute"] for each in former), first.get("distinct", False))
    return DeviceRules(tuple(asked), (*[named] * sets, Constraint("", distinct=True)))


def _value(context: device_attributes.NodeContext, device: devices.Gpu | devices.Nic, attribute: str) -> Hashable:
    """Return what a former constraint compared, or None if the device lacks it."""
    values: dict[str, Hashable] = {
        "pcie_switch": device.pcie_switch or None,
        "pcie_root": device.pcie_root or None,
        "numa": device.numa if device.numa >= 0 else None,
        "rail": device.index,
    }
    if isinstance(device, devices.Gpu):
        values |= {
            "nvlink_island": context.island.get(device.index),
            "nvlink_pair": context.pair.get(device.index),
            "rail": context.machine.nic_paired_with_gpu(device.index),
            "model": device.model.name,
            "gpu": device.index,
        }
    return values.get(attribute)
