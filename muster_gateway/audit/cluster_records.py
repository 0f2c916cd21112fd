"""Converts the API objects in which the scheduler and the driver store their decisions into audit records.

GangPlacements hold plans, pods their nodes, ResourceClaims their devices. A GPU's UUID comes from the ResourceSlices, so those
are observed first.
"""

import hashlib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

import orjson

from muster_gateway.audit import records
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import names

type Record = dict[str, Any]

KINDS = {"plan": names.KIND, "binding": "Pod", "allocation": "ResourceClaim", "device": "ResourceClaim"}
"""Of each hook the kind of object that says what it decided."""

_VOLATILE = ("time", "message", "uuid", "parent")
"""Fields whose change alone is no decision."""


@dataclass(frozen=True, slots=True)
class _Pod:
    decision: str
    node: str


@dataclass(slots=True, eq=False)
class ClusterRecords:
    """Turns objects into records, each decision once.

    Attributes
    ----------
    logged : dict
        By hook and object, the digest of the last record that is in the log.
    gangs : dict
        By namespace and name of a gang, its decision, which a GangPlacement without a plan doesn't name.
    """

    logged: dict[str, str] = field(default_factory=dict)
    gangs: dict[str, str] = field(default_factory=dict)
    _pods: dict[str, _Pod] = field(default_factory=dict)  # by UID
    _early: dict[str, dict[str, JsonObject]] = field(default_factory=dict)  # claims by UID, by pods not yet seen
    _uuids: dict[tuple[str, str, str], dict[str, str]] = field(default_factory=dict)

    def observe(self, item: JsonObject, now: float) -> list[Record]:
        """Return records of what is new in an object; `confirm` each that is in the log."""
        kind = item.get("kind", "")
        if kind == "ResourceSlice":
            self._learn(item)
            return []
        read = {names.KIND: self._placement, "Pod": self._pod, "ResourceClaim": self._claim}.get(kind)
        changed: list[Record] = []
        for record in read(item) if read else ():
            record |= {"time": now}
            key, digest = identity(record)
            if self.logged.get(key) != digest:
                changed.append(record)
        return changed

    def confirm(self, record: JsonObject) -> None:
        """Remember that a record is in the log."""
        key, digest = identity(record)
        self.logged[key] = digest
        if record["hook"] == "plan":
            self.gangs[record["gang"]] = record["decision"]

    def forget(self, item: JsonObject) -> None:
        """Forget an object that is gone; its records stay in the log."""
        metadata = item["metadata"]
        uid = metadata["uid"]
        if f"plan/{uid}" in self.logged:
            self.gangs.pop(f"{metadata['namespace']}/{metadata['name']}", None)
        for hook in KINDS:
            self.logged.pop(f"{hook}/{uid}", None)
        self._pods.pop(uid, None)
        self._early.pop(uid, None)

    def keep(self, kind: str, items: Iterable[JsonObject]) -> None:
        """Forget all objects of a kind but these, as after a list."""
        present = {item["metadata"]["uid"]: item["metadata"] for item in items}
        for key in list(self.logged):
            hook, _, uid = key.partition("/")
            if KINDS[hook] == kind and uid not in present:
                del self.logged[key]
        if kind == "Pod":
            for known in (self._pods, self._early):
                for uid in known.keys() - present.keys():
                    del known[uid]
        elif kind == names.KIND:
            gangs = {f"{metadata['namespace']}/{metadata['name']}" for metadata in present.values()}
            for gang in self.gangs.keys() - gangs:
                del self.gangs[gang]

    def _placement(self, item: JsonObject) -> Iterable[Record]:
        metadata, spec, status = item["metadata"], item.get("spec") or {}, item.get("status") or {}
        plan, gang = spec.get("plan") or {}, f"{metadata['namespace']}/{metadata['name']}"
        decision = plan.get("decisionID") or _annotation(item) or self.gangs.get(gang) or gang
        self.gangs[gang] = decision
        record: Record = {
            "decision": decision,
            "hook": "plan",
            "uid": metadata["uid"],
            "gang": gang,
            "tenant": spec.get("tenant", ""),
            "priority": spec.get("priority", 0),
        }
        phase = status.get("phase", "")
        if plan:
            yield record | {"outcome": "planned", "domain": plan.get("domain", ""), "plan": plan}
        elif phase in ("Waiting", "Rejected"):
            outcome = "refused" if phase == "Rejected" else "waits"
            why = {"reason": status.get("reason", ""), "message": status.get("message", "")}
            yield record | {"outcome": outcome} | why

    def _pod(self, item: JsonObject) -> Iterable[Record]:
        metadata, node = item["metadata"], (item.get("spec") or {}).get("nodeName", "")
        decision, uid = _annotation(item), metadata["uid"]
        if not decision:
            return
        gang = (metadata.get("labels") or {}).get(names.GANG, "")
        if gang:
            self.gangs.setdefault(f"{metadata['namespace']}/{gang}", decision)
        if not node:
            return
        self._pods[uid] = _Pod(decision, node)
        yield {
            "decision": decision,
            "hook": "binding",
            "outcome": "bound",
            "uid": uid,
            "pod": f"{metadata['namespace']}/{metadata['name']}",
            "gang": gang,
            "node": node,
        }
        for claim in self._early.pop(uid, {}).values():
            yield from self._claim(claim)

    def _claim(self, item: JsonObject) -> Iterable[Record]:
        metadata, status = item["metadata"], item.get("status") or {}
        users = [user.get("uid", "") for user in status.get("reservedFor") or ()]
        pod = next((self._pods[uid] for uid in users if uid in self._pods), None)
        decision = _annotation(item) or (pod.decision if pod else "")
        if not decision:
            for uid in users:
                self._early.setdefault(uid, {})[metadata["uid"]] = item
            return
        record: Record = {
            "decision": decision,
            "uid": metadata["uid"],
            "claim": f"{metadata['namespace']}/{metadata['name']}",
            "node": pod.node if pod else "",
        }
        if rows := ((status.get("allocation") or {}).get("devices") or {}).get("results"):
            yield record | {
                "hook": "allocation",
                "outcome": "allocated",
                "devices": [self._device(row) for row in rows],
            }
        if rows := status.get("devices"):
            ready = all(_prepared(row) for row in rows)
            outcome = "prepared" if ready else "not prepared"
            yield record | {"hook": "device", "outcome": outcome, "devices": [self._device(row) for row in rows]}

    def _device(self, row: JsonObject) -> Record:
        """Return a device with its UUID; a part of a GPU has that of the GPU too."""
        place = (row["driver"], row["pool"], row["device"])
        data = row["data"] if isinstance(row.get("data"), Mapping) else {}  # A driver may write any JSON here.
        said = {"uuid": data.get("uuid"), "parent": data.get("parentUUID")}
        known = self._uuids.get(place, {}) | {name: text for name, text in said.items() if text and type(text) is str}
        device = dict(zip(("driver", "pool", "device"), place, strict=True)) | known
        if share := row.get("shareID"):
            device["share"] = share
        return device

    def _learn(self, item: JsonObject) -> None:
        spec = item.get("spec") or {}
        for device in spec.get("devices") or ():
            attributes = device.get("attributes") or {}
            texts = {"uuid": _text(attributes, "uuid"), "parent": _text(attributes, "parentUUID")}
            if uuids := {name: text for name, text in texts.items() if text}:
                self._uuids[spec["driver"], spec["pool"]["name"], device["name"]] = uuids


def identity(record: JsonObject) -> tuple[str, str]:
    """Return what a record is about, and a digest of what it says."""
    lasting = {name: value for name, value in record.items() if name not in _VOLATILE}
    if KINDS[record["hook"]] == "ResourceClaim":
        del lasting["node"]  # that of its pod, which may be gone; the devices say it too
    if "devices" in lasting:
        lasting["devices"] = [
            {name: value for name, value in device.items() if name not in _VOLATILE} for device in lasting["devices"]
        ]
    # What the log keeps counts: after a restart the record is read from there.
    digest = hashlib.sha256(records.encode(lasting)).hexdigest()[:16]
    return f"{record['hook']}/{record['uid']}", digest


def is_cluster_record(entry: bytes) -> bool:
    """Return whether an entry of the log may be a record of this module."""
    return any(sign in entry for sign in _SIGNS)


_SIGNS = [b'"hook":' + orjson.dumps(hook) for hook in KINDS]


def _annotation(item: JsonObject) -> str:
    return str((item["metadata"].get("annotations") or {}).get(names.DECISION, ""))


def _prepared(row: JsonObject) -> bool:
    conditions = {condition.get("type"): condition.get("status") for condition in row.get("conditions") or ()}
    return bool(conditions.get("Prepared", conditions.get("Ready", "True")) == "True")


def _text(attributes: Mapping[str, Any], name: str) -> str:
    return str((attributes.get(name) or {}).get("string", ""))
