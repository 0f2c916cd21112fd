"""Fields that values of the decision log got after release 0.1.0: left out where they say nothing.

So a log that says nothing new has the bytes that it always had, and a log of 0.1.0 is decided again to the same bytes.
"""

import dataclasses
import re
from typing import Any

import msgspec

from scheduler.gang import effects, events, queue_config
from scheduler.model import devices, gangs, node_admission, nodes, reasons, requests
from scheduler.placement import placements
from scheduler.snapshot import snapshots

ADDED: dict[type, tuple[str, ...]] = {
    requests.PodRequest: (
        "resources",
        "caps",
        "device_constraints",
        "device_tolerations",
        "alternatives",
        "mixes",
        "gpu_parts",
    ),
    node_admission.Admission: ("closed", "preferred"),
    node_admission.Requirement: ("passing", "kept_by", "volume"),
    node_admission.Toleration: ("timed",),
    nodes.NodeTopology: ("resources",),
    devices.Nic: ("link_layer", "link_down"),
    gangs.Gang: (
        "apart",
        "preempts",
        "balances",
        "roles_apart",
        "template",
        "alike",
        "replica",
        "pod_priority",
        "top_priority",
        "serves",
        "resident",
        "label_rules",
        "guaranteed",
        "waits_in_place",
        "protected_pods",
        "anchored",
        "stateful",
        "separate_gpus",
    ),
    gangs.Balance: ("counted", "wanted", "for_roles"),
    gangs.TopologyConstraint: ("together",),
    gangs.Role: ("followers",),
    gangs.Followers: ("asks",),
    gangs.Segment: ("inner",),
    reasons.Rejection: ("confined",),
    snapshots.Grant: ("resources",),
    placements.Placement: ("choices", "wish"),
    effects.Evict: ("lost_gpu_s", "spared"),
    effects.Refill: ("keeps", "shrunk"),
    events.Adopted: ("ran_s", "waited_s", "queued_us", "lasts_s", "crowded"),
    events.BudgetsChanged: ("cover",),
    events.DeviceFailed: ("evict",),
    events.GangChanged: ("ending", "overdue", "evicts"),
    events.GangHidden: ("held_as", "ran_s"),
    events.GangSubmitted: ("waited_s", "queued_us", "lasts_s", "instead_of"),
    events.NodeCordoned: ("entrance",),
    events.Occupied: ("device_taints", "waits", "yields", "profile", "also_there", "member_of"),
    events.Vacated: ("also_gone",),
    queue_config.QueueConfig: ("patience_s", "least_bandwidth", "shrink", "awaits_pods"),
}
"""By class; each has a default, and no other class has a field of that name whose default means something."""


def _texts() -> tuple[bytes, ...]:
    """Return every added field with its default as it stands in JSON."""
    texts = set()
    for kind, names in ADDED.items():
        defaults = {field.name: field.default for field in dataclasses.fields(kind)}
        texts |= {b',"%s":%s' % (name.encode(), msgspec.json.encode(defaults[name])) for name in names}
    return tuple(sorted(texts))


_DEFAULTS = re.compile(b"(?:%s)(?=[,}])" % b"|".join(map(re.escape, _texts())))  # 0.05 begins with 0.0


def encode(value: Any) -> bytes:
    """Return a value as JSON without the added fields that have their defaults.

    Notes
    -----
    Bytes are cut out, which is exact: inside a JSON string a quotation mark has a backslash before it.
    """
    return _DEFAULTS.sub(b"", msgspec.json.encode(value))
