"""Build explain responses from GangPlacements and Events, for when the scheduler is unreachable."""

from typing import Any

from scheduler.common import scheduler_client
from scheduler.common.apiserver import client, errors, paths
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import names, reasons

NOTE = (
    "from GangPlacements and Events; only the scheduler knows gangs without a GangPlacement, and preemption candidates"
)

EVENTS = 50
"""The maximum number of Events shown for a gang, counted from the newest."""

STARTED = ("Running", "Allocating")

BY = {"identity": "", "leads": False, "at": "", "note": NOTE}


async def gangs(api: client.Client, namespace: str, state: str, most: int) -> scheduler_client.Answer:
    """List up to `most` gangs from GangPlacements, in the explain API's format. "" matches any namespace or state."""
    items, _ = await api.list(paths.of(names.API_VERSION, names.PLURAL, namespace))
    lines = [gang_row(item) for item in items]
    chosen = [gang for gang in lines if state.lower() in ("", str(gang["state"]).lower())]
    chosen.sort(key=lambda gang: (gang["namespace"], gang["name"]))
    return {"by": BY, "total": len(chosen), "gangs": chosen[:most]}


async def queue(api: client.Client, namespace: str, running: bool, most: int) -> scheduler_client.Answer:
    """List GangPlacements by name in the format of the queue. They store no positions, and end with their gangs."""
    items, _ = await api.list(paths.of(names.API_VERSION, names.PLURAL, namespace))
    rows = sorted(map(_queue_row, items), key=lambda row: (row["namespace"], row["name"]))
    waiting = [row for row in rows if row["state"] not in STARTED]
    started = [row for row in rows if running and row["state"] in STARTED]
    lists = {"waiting": waiting[:most], "running": started[:most], "finished": []}
    return {"by": BY, "queued": 0, "omitted": len(waiting[most:]) + len(started[most:]), **lists}


def _queue_row(item: JsonObject) -> scheduler_client.Answer:
    gang, metadata = gang_row(item), item["metadata"]
    owners = (each for each in metadata.get("ownerReferences") or () if each["kind"] != "Pod")
    owner = next(owners, {"kind": "GangPlacement", "name": gang["name"]})
    return {
        **{key: gang[key] for key in ("namespace", "tenant", "priority", "gpus", "state", "why", "nodes")},
        **dict.fromkeys(("position", "lastPosition", "runTime", "starts")),
        "kind": owner["kind"],
        "name": owner["name"],
        "gang": gang["name"],
        "reason": (item.get("status") or {}).get("reason") or gang["state"],
        "since": gang["since"],
        "count": 1,
        "ends": "",
    }


async def gang(api: client.Client, namespace: str, name: str) -> scheduler_client.Answer:
    """Explain a gang from its GangPlacement and Events. `name` is the gang's or its owner's.

    Raises `Refused` unless the matching gangs belong to exactly one workload.
    """
    items, _ = await api.list(paths.of(names.API_VERSION, names.PLURAL, namespace))
    named = [item for item in items if item["metadata"]["name"] == name] or [
        item for item in items if name in (_owner(item), *_called(item["metadata"]["name"]))
    ]
    if not named:
        raise scheduler_client.Refused(
            f"gang {namespace}/{name}: no GangPlacement has this name, or an owner of this name", True
        )
    owners = {_queue_row(item)["kind"] for item in named}
    if len(owners) > 1:
        listed = ", ".join(sorted(item["metadata"]["name"] for item in named)[:8])
        raise scheduler_client.Refused(f"gang {namespace}/{name} is several gangs: {listed}; name one of them")
    named.sort(key=lambda item: (gang_row(item)["state"] == "Running", item["metadata"]["name"]))
    story = _story(named[0], await _events(api, namespace, _subjects(named[0])))
    return story | {
        "workload": {"kind": owners.pop(), "name": name, "total": len(named), "gangs": [*map(_part, named)]}
    }


def _part(item: JsonObject) -> scheduler_client.Answer:
    gang, nodes = gang_row(item), list(dict.fromkeys(member["node"] for member in _planned(item)))
    reason = "" if nodes else (item.get("status") or {}).get("reason", "")
    same = {key: gang[key] for key in ("name", "state", "placed", "wanted", "gpus")}
    return same | {"pod": gang["owner"] if gang["kind"] == "Pod" else "", "reason": reason, "nodes": nodes}


async def pod(api: client.Client, namespace: str, name: str) -> scheduler_client.Answer:
    """Explain a pod from its Events and the GangPlacement that lists it. Raises `Refused` if it does not exist."""
    try:
        item: JsonObject = await api.get(paths.of("v1", "pods", namespace, name))
    except errors.NotFound as error:
        problem = f"pod {namespace}/{name}: there is no such pod; check the name and -n"
        raise scheduler_client.Refused(problem, missing=True) from error
    items, _ = await api.list(paths.of(names.API_VERSION, names.PLURAL, namespace))
    uid, spec, status = item["metadata"]["uid"], item["spec"], item.get("status") or {}
    placed = next((item for item in items for planned in _planned(item) if planned["uid"] == uid), None)
    member = next((_member(member) for member in _planned(placed) if member["uid"] == uid), None) if placed else None
    history = await _events(api, namespace, [name])
    node = spec.get("nodeName") or ""
    if node:
        text = f"it runs on {node}"
    elif history:
        text = history[-1]["text"]
    else:
        text = "no Event mentions it"
    return {
        "by": BY,
        "namespace": namespace,
        "name": name,
        "phase": status.get("phase") or "Pending",
        "node": node,
        "gates": [gate["name"] for gate in spec.get("schedulingGates") or ()],
        "gang": gang_row(placed) if placed else None,
        "member": member,
        "asks": "",
        "text": text,
        "nodes": 0,
        "feasible": 0,
        "best": [],
        "refused": [],
    }


def gang_row(item: JsonObject) -> scheduler_client.Answer:
    """Convert a GangPlacement to a row of the gang list."""
    metadata, spec, status = item["metadata"], item["spec"], item.get("status") or {}
    plan, roles = spec.get("plan") or {}, spec.get("roles") or ()
    planned = plan.get("pods") or ()
    return {
        "namespace": metadata["namespace"],
        "kind": spec.get("kind", ""),
        "name": metadata["name"],
        "owner": _owner(item),
        "tenant": spec.get("tenant", ""),
        "priority": spec.get("priority", 0),
        "state": status.get("phase") or "Unknown",
        "pods": len(planned),
        "placed": status.get("placedPods", len(planned)),
        "wanted": status.get("desiredPods", sum(role.get("count", 0) for role in roles)),
        "gpus": _gpus(item),
        "nodes": len({member["node"] for member in planned}),
        "level": plan.get("level", ""),
        "domain": plan.get("domain", ""),
        "bandwidthMbS": plan.get("bandwidthMBs", 0),
        "linksAssumed": plan.get("linksAssumed", False),
        "policy": plan.get("policy", ""),
        "why": _why(status),
        "since": status.get("changedAt", ""),
    }


def _gpus(item: JsonObject) -> int:
    """Count the GPUs of a gang's planned pods, or those that it requests if it has no plan."""
    roles, planned = item["spec"].get("roles") or (), _planned(item)
    if not planned:
        return sum(role["count"] * role.get("gpus", 0) for role in roles)
    per_pod = {role["name"]: role["gpus"] for role in roles if "gpus" in role}

    def by_name(member: JsonObject) -> int:  # earlier releases stored no requests
        return sum(row["device"].startswith("gpu-") for row in _member(member)["devices"])

    return sum(per_pod.get(member["role"], by_name(member)) for member in planned)


def _story(item: JsonObject, history: list[scheduler_client.Answer]) -> scheduler_client.Answer:
    plan, status, listed = item["spec"].get("plan") or {}, item.get("status") or {}, gang_row(item)
    chosen = {"domain": listed["domain"], "level": listed["level"], "terms": plan.get("terms") or [], "why": ""}
    others = [{"domain": domain, "level": "", "terms": [], "why": ""} for domain in plan.get("runnersUp") or ()]
    return {
        "by": BY,
        "gang": listed,
        "roles": [
            {"name": role["name"], "count": role["count"], "asks": ""} for role in item["spec"].get("roles") or ()
        ],
        "decision": plan.get("decision", 0),
        "decisionId": plan.get("decisionID", ""),
        "members": [_member(member) for member in _planned(item)],
        "compared": [chosen, *others] if plan else [],
        "passedOver": [],
        "refusal": None if plan or not status.get("reason") else _refusal(status),
        "history": history,
    }


def _refusal(status: JsonObject) -> scheduler_client.Answer:
    return {
        "reason": status["reason"],
        "level": "",
        "nearest": "",
        "missing": 0,
        "resource": "",
        "permanent": status.get("phase") == "Rejected",
        "detail": "",
        "text": _why(status),
    }


def _why(status: JsonObject) -> str:
    """Return a GangPlacement's status message, prefixed with the reason code if it is a rejection."""
    reason, text = status.get("reason", ""), str(status.get("message", ""))
    refused = reason in {each.value for each in reasons.Reason}
    return f"{reason}: {text}" if refused and reason not in text else text


def _planned(item: JsonObject) -> list[dict[str, Any]]:
    return (item["spec"].get("plan") or {}).get("pods") or []


def _member(member: JsonObject) -> scheduler_client.Answer:
    devices = [
        {
            "claim": claim["name"],
            "request": row["request"],
            "driver": row["driver"],
            "pool": row.get("pool") or member["node"],
            "device": row["device"],
            "shareId": row.get("shareID", ""),
        }
        for claim in member.get("claims") or ()
        for row in claim.get("devices") or ()
    ]
    return {
        "rank": member["rank"],
        "role": member["role"],
        "pod": member["name"],
        "node": member["node"],
        "devices": devices,
    }


def _owner(item: JsonObject) -> str:
    owners = item["metadata"].get("ownerReferences") or ()
    return str(owners[0]["name"]) if owners else ""


def _called(name: str) -> list[str]:
    """Return the possible owner names for a gang name, by stripping its kind prefix."""
    rest = name.partition("-")[2]
    return [rest, rest.removeprefix("podgroup-")]  # a prefix is "<kind>-" or "<project>-podgroup-"


def _subjects(item: JsonObject) -> list[str]:
    """Return the names of the objects that carry a gang's Events: its owner and its first pod."""
    return [name for name in (_owner(item), *(member["name"] for member in _planned(item)[:1])) if name]


async def _events(api: client.Client, namespace: str, subjects: list[str]) -> list[scheduler_client.Answer]:
    """Return Muster's latest Events about the named objects as history entries, oldest first and deduplicated."""
    items, _ = await api.list(paths.of("events.k8s.io/v1", "events", namespace))
    lines: dict[str, scheduler_client.Answer] = {}
    for event in items:
        if (event.get("regarding") or {}).get("name") in subjects and "muster" in (
            event.get("reportingController") or ""
        ):
            at = str((event.get("series") or {}).get("lastObservedTime") or event.get("eventTime") or "")
            text = str(event.get("note") or "")
            lines[text] = {"at": at, "what": str(event.get("reason") or ""), "text": text, "because": ""}
    return sorted(lines.values(), key=lambda line: str(line["at"]))[-EVENTS:]
