"""What must be true of a cluster that has settled, counted without the product."""

import re
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from scheduler.core.model import names
from tests.support import mock_clusters
from tests.testbed.embedded import controllers

CLAIMS, RECORDS = mock_clusters.CLAIMS, mock_clusters.RECORDS
SLICES = "resourceslices.resource.k8s.io"

LACKING = ("InsufficientGPUs", "GPUsTooScattered", "NodesClosed")

COUNT = r" \(kubectl muster explain shows \d+ more causes?\)$"
"""The end of a message that has further causes."""

type Record = tuple[str, str, str]
"""Phase, reason and message."""


@dataclass(frozen=True)
class Seen:
    """A pod: its node, the devices of its claims, and whether it has the gate."""

    node: str
    devices: tuple[str, ...]
    gated: bool


def alive(pod: mock_clusters.Item) -> bool:
    return pod["status"].get("phase") not in mock_clusters.DONE and not pod["metadata"].get("deletionTimestamp")


def gated(pod: mock_clusters.Item) -> bool:
    if pod["spec"].get("schedulerName") == names.SCHEDULER:
        return not pod["spec"].get("nodeName")
    return any(gate["name"] == names.GATE for gate in pod["spec"].get("schedulingGates") or [])


def given(cluster: mock_clusters.MockCluster) -> dict[str, list[str]]:
    """Return the devices of each allocated claim by the name of its pod; those of a device plugin get made-up names."""
    devices: dict[str, list[str]] = defaultdict(list)
    for claim in cluster.of(CLAIMS):
        allocation = (claim.get("status") or {}).get("allocation")
        for row in allocation["devices"]["results"] if allocation else ():
            devices[claim["metadata"]["ownerReferences"][0]["name"]].append(f"{row['pool']}/{row['device']}")
    for pod in cluster.pods():
        node = pod["spec"].get("nodeName") or (alive(pod) and not gated(pod) and controllers.pinned(pod))
        count = (
            controllers.accelerators(pod)[mock_clusters.GPU]
            if node and pod["status"].get("phase") not in mock_clusters.DONE
            else 0
        )
        for number in range(count):
            devices[pod["metadata"]["name"]].append(f"{node}/{pod['metadata']['name']}-{number}")
    return devices


def seen(cluster: mock_clusters.MockCluster) -> dict[str, Seen]:
    devices = given(cluster)
    return {
        pod["metadata"]["name"]: Seen(
            pod["spec"].get("nodeName", ""), tuple(sorted(devices.get(pod["metadata"]["name"], ()))), gated(pod)
        )
        for pod in cluster.pods()
    }


def records(cluster: mock_clusters.MockCluster) -> dict[str, Record]:
    """Return phase, reason and message of each record, without what a new scheduler can't know.

    That is what was in use when a gang was refused for good. What a gang would lose grows with time, and so others would leave.
    """
    statuses = {}
    for item in cluster.of(RECORDS):
        status = item.get("status") or {}
        phase, message = status.get("phase", ""), status.get("message", "")
        words = re.sub(r"lacks.*?(?=, even when empty|$)", "", message) if phase == "Rejected" else message
        words = re.sub(rf"{COUNT}| at a loss of [^;]*|; the scale-up has stalled[^;]*", "", words)
        words = re.sub(r"it would start in [^;]*", "it would start", words)
        statuses[item["metadata"]["name"]] = phase, status.get("reason", ""), words
    return statuses


def explained(cluster: mock_clusters.MockCluster) -> dict[str, str]:
    """Return the message of each record, followed by the further causes that `kubectl muster explain` lists."""
    return {
        name: "; ".join((message, *cluster.home.further_causes(name)))
        for name, (*_, message) in records(cluster).items()
    }


def kept_nodes(cluster: mock_clusters.MockCluster) -> set[str]:
    """Return the nodes that are said to be kept for a gang which has waited too long."""
    said = " ".join(f"{message};" for message in explained(cluster).values())
    before = "reserved for it as they become free|so that other jobs stop overtaking it|has raised"
    lists = re.findall(rf"(?:{before}): ([^;)]*)", said)
    return {node for each in lists for node in each.split(", ")}


def keeper(cluster: mock_clusters.MockCluster) -> str:
    """Return the record that says that nodes are kept for its gang, "" for none."""
    return next(
        (name for name, message in explained(cluster).items() if "reserved for it as they become" in message), ""
    )


def quota_keepers(cluster: mock_clusters.MockCluster) -> set[str]:
    """Return the records that say that quota is kept for their gang."""
    return {name for name, message in explained(cluster).items() if "is reserved for this workload" in message}


def lost_quota(cluster: mock_clusters.MockCluster, before: set[str]) -> Iterator[str]:
    """Yield that quota is kept for nobody any more, although a gang still lacks it for which it was."""
    for name in sorted(before & records(cluster).keys()) if not quota_keepers(cluster) else ():
        if (record := records(cluster)[name])[1] == "TenantQuotaExceeded":
            yield f"no quota is kept for {name} any more: {record}"


def lost_turn(cluster: mock_clusters.MockCluster, before: str) -> Iterator[str]:
    """Yield that nodes are kept no more for a gang that still waits, unless a more important one has got due."""
    priorities = {item["metadata"]["name"]: item["spec"].get("priority", 0) for item in cluster.of(RECORDS)}
    after, record = keeper(cluster), records(cluster).get(before)
    if record and record[0] == "Waiting" and after != before and not (after and priorities[after] > priorities[before]):
        yield f"no nodes are reserved for {before} any more: {record}"


def changed_records(
    cluster: mock_clusters.MockCluster, before: dict[str, Record], after: dict[str, Record]
) -> Iterator[str]:
    """Yield where a new scheduler says something else, without what depends on what nodes had that publish nothing now."""
    silent = any(cluster.node(name) is not None for name in cluster.away)
    for name in before.keys() & after.keys() if silent else ():
        phases = {before[name][0], after[name][0]}
        if (
            phases <= {"Waiting", "Rejected"}
            or (phases == {"Running"} and after[name][1] == "DevicesNotPublished")
            or (before[name][:2] == after[name][:2] and "its devices are not published" in before[name][2])
        ):
            after = after | {name: before[name]}
    for name in before.keys() & after.keys() if cluster.effective_settings.queue == "fifo" else ():
        if before[name][1] in LACKING and after[name][1] == "BehindInQueue":  # it was first once, and both are true
            after = after | {name: before[name]}
    return differences(before, after)


def places(cluster: mock_clusters.MockCluster) -> dict[str, str]:
    """Return when each gang was queued that has a place."""
    return {item["metadata"]["name"]: at for item in cluster.of(RECORDS) if (at := item["spec"].get("queuedAt"))}


def moved(before: dict[str, str], after: dict[str, str]) -> Iterator[str]:
    """Yield the gangs that have another place in the queue, of those that still have one."""
    return differences(
        {name: at for name, at in before.items() if name in after},
        {name: at for name, at in after.items() if name in before},
    )


def record_of(cluster: mock_clusters.MockCluster, gang: mock_clusters.Gang) -> str:
    if gang.kind == "group":
        return f"sigs-podgroup-{gang.name}"
    if gang.kind == "marked":
        return f"group-{gang.name}"
    if gang.kind == "job":
        return f"job-{gang.name}"
    return f"gang-{gang.name}" if gang.size + gang.driver > 1 else ""


def free(cluster: mock_clusters.MockCluster) -> dict[str, list[str]]:
    """Return the free GPUs of each node that takes new pods."""
    taken = {device for devices in given(cluster).values() for device in devices}
    open_nodes = {
        node["metadata"]["name"]
        for node in cluster.of("nodes")
        if not node["spec"].get("taints")
        and not node["spec"].get("unschedulable")
        and any(each["type"] == "Ready" and each["status"] == "True" for each in node["status"].get("conditions") or [])
    }
    rooms: dict[str, list[str]] = {node: [] for node in open_nodes}
    for node in open_nodes:
        allocatable = int((cluster.node(node) or {})["status"]["allocatable"].get(mock_clusters.GPU, 0))
        rooms[node] += [mock_clusters.GPU] * (allocatable - sum(device.startswith(f"{node}/") for device in taken))
    for item in cluster.of(SLICES):
        node = item["spec"].get("nodeName", "")
        for device in item["spec"].get("devices") or []:
            if node not in rooms or device["attributes"].get("type", {}).get("string") != "gpu":
                continue
            tainted = any(taint["key"] != names.OWNED for taint in device.get("taints") or [])
            if not tainted and f"{item['spec']['pool']['name']}/{device['name']}" not in taken:
                rooms[node].append(device["name"])
    return rooms


def fits(cluster: mock_clusters.MockCluster, gang: mock_clusters.Gang, count: int) -> bool:
    """Return whether so many pods of a gang fit into what is free, on nodes of one model, and in one rack if it must."""
    kept = kept_nodes(cluster)
    rooms = {node: len(devices) // gang.gpus for node, devices in free(cluster).items() if node not in kept}
    if gang.node:
        rooms = {node: room for node, room in rooms.items() if node == gang.node}
    groups: Counter[str] = Counter()
    for node, room in rooms.items():
        item = cluster.node(node)
        assert item is not None
        labels = item["metadata"]["labels"]
        groups[
            next(value for key, value in labels.items() if key.endswith("/rack"))
            if gang.level
            else labels["node.kubernetes.io/instance-type"]
        ] += room
    return any(room >= count for room in groups.values())


def quota_left(cluster: mock_clusters.MockCluster, tenant: str) -> int:
    """Return the GPUs that a tenant may still take; quotas have no loans in these days."""
    nominal = cluster.quotas.get(tenant)
    if nominal is None:
        return 1 << 30
    devices = given(cluster)
    return nominal - sum(
        len(devices.get(pod["metadata"]["name"], ()))
        for pod in cluster.pods()
        if pod["metadata"]["labels"].get(names.TENANT) == tenant
    )


def _lost_pods(cluster: mock_clusters.MockCluster) -> Iterator[str]:
    """Yield the pods that Muster has placed and should have removed, because Kubernetes has evicted them from a dead node."""
    if cluster.settings.get("dead_node_after", "") == "0" or cluster.settings.get("force_delete") != "all":
        return
    for pod in cluster.pods():
        node = cluster.node(pod["spec"].get("nodeName", "")) or {"spec": {}}
        is_dead = any(taint["key"] == mock_clusters.UNREACHABLE["key"] for taint in node["spec"].get("taints") or ())
        is_placed = names.PLANNED_RANK in (pod["metadata"].get("annotations") or {})
        if is_dead and is_placed and pod["status"].get("phase") not in mock_clusters.DONE:
            yield f"{pod['metadata']['name']} is still on a dead node"


def faults(cluster: mock_clusters.MockCluster) -> Iterator[str]:
    """Yield what is wrong in a cluster that has settled."""
    yield from used_twice(cluster)
    yield from _device_faults(cluster)
    yield from _lost_pods(cluster)
    written, live = records(cluster), set()
    subjects = {event["involvedObject"]["name"] for event in cluster.of("events")}
    waiting = []
    for gang in cluster.gangs.values():
        pods = [pod for pod in cluster.pods(gang.name) if alive(pod)]
        key, workers = record_of(cluster, gang), [pod for pod in pods if not pod["metadata"]["labels"].get("driver")]
        if cluster.pods(gang.name):
            live.add(key)
        if any(gated(pod) for pod in pods if pod not in workers) and not (workers and all(map(gated, workers))):
            yield f"{gang.name}: its driver is gated, and no workers wait for room"
        if not workers:
            if written.get(key, ("",))[0] == "Running" and not pods:
                yield f"{gang.name}: no pod runs, and its record says {written[key]}"
            continue
        wait = [pod for pod in workers if gated(pod) or _is_displaced(cluster, pod)]
        unbound = [pod for pod in workers if pod not in wait and not pod["spec"].get("nodeName")]
        record = written.get(key)
        if not all(_has_nowhere_to_go(cluster, pod) for pod in unbound):
            yield f"{gang.name}: released and not bound: {[pod['metadata']['name'] for pod in unbound]}; {record}"
        if key and len(wait) == len(workers) and (record is None or record[0] not in ("Waiting", "Rejected")):
            yield f"{gang.name}: waits, and its record says {record}"
        if key and not wait and not unbound and (record is None or record[0] != "Running"):
            yield f"{gang.name}: runs, and its record says {record}"
        if wait:
            waiting.append((gang, wait, workers))
            if not any(pod["metadata"]["name"] in subjects for pod in wait) and gang.name not in subjects:
                yield f"{gang.name}: waits, and no Event says so"
        if wait and len(wait) < len(workers) and (record is None or not record[2]):
            yield f"{gang.name}: {len(wait)} of {len(workers)} pods wait without a word: {record}"
    for name in written.keys() - live:
        if "should have terminated" in explained(cluster)[name]:
            continue  # it says what a pod still holds
        if not any(record_of(cluster, gang) == name for gang in cluster.gangs.values()):
            yield f"record {name} of a gang that is gone: {written[name]}"
    yield from _halves(cluster)
    if any("its own devices are reserved" in message for _, _, message in written.values()):
        return  # nothing says which: what is free can't be counted
    yield from _waits_in_vain(cluster, waiting)
    for gang, wait, workers in waiting:
        if len(wait) == len(workers) and (record := written.get(record_of(cluster, gang))):
            yield from (f"{gang.name}: {fault}: {record}" for fault in _untrue(cluster, gang, record))


def _is_displaced(cluster: mock_clusters.MockCluster, pod: mock_clusters.Item) -> bool:
    """Return whether a pod without a pin waits again, which no gate can show any more."""
    placed = pod["spec"].get("nodeName") or "affinity" in pod["spec"]
    return not placed and pod["metadata"]["name"] not in given(cluster)


def _has_nowhere_to_go(cluster: mock_clusters.MockCluster, pod: mock_clusters.Item) -> bool:
    """Return whether a pod without a pin was told that it is not bound, while no node is open.

    kube-scheduler frees its claim only if another node would take it.
    """
    own = (event for event in cluster.of("events") if event["involvedObject"]["name"] == pod["metadata"]["name"])
    return (
        "affinity" not in pod["spec"] and not free(cluster) and any(event["reason"] == "GangNotBound" for event in own)
    )


def _halves(cluster: mock_clusters.MockCluster) -> Iterator[str]:
    """Yield the gangs and groups that have started below their minimum, of those that never lost a pod."""
    together = defaultdict(list)
    for gang in cluster.gangs.values():
        together[gang.group or gang.name].append(gang)
    for name, gangs in together.items():
        pods = [pod for gang in gangs for pod in cluster.pods(gang.name) if alive(pod)]
        least = gangs[0].together or gangs[0].least or gangs[0].size
        started = sum(not gated(pod) for pod in pods if not pod["metadata"]["labels"].get("driver"))
        whole = len(pods) == sum(cluster.made[gang.name] for gang in gangs) >= least
        if whole and gangs[0].kind != "job" and 0 < started < least:  # a Job may have been made larger
            yield f"{name}: {started} pods have started, and it needs {least}"


def _untrue(cluster: mock_clusters.MockCluster, gang: mock_clusters.Gang, record: Record) -> Iterator[str]:
    """Yield what is not so of that which the record of a waiting gang says."""
    phase, reason, message = record
    if f"{reason}: " in message:
        yield "the message repeats the reason"
    ahead = re.search(r"behind (?:gang|Job|PodGroup) default/(?!pod-)([\w-]+)", message)
    if ahead and not any(f"-{name}".endswith(f"-{ahead[1]}") for name in records(cluster)):
        yield "the gang before it is gone"
    rooms = [len(devices) for node, devices in free(cluster).items() if gang.node in ("", node)]
    lacks = re.search(r"lacks (\d+) GPUs? on the nodes that it may use", message)
    truly = (gang.least or gang.size) * gang.gpus - sum(rooms)
    every = explained(cluster).get(record_of(cluster, gang), message)
    excluded = re.search(
        "(is|are) excluded: |(nodes are|capacity is) reserved for (?!it )|waiting within the quota|Reservation ", every
    )
    if lacks and phase == "Waiting" and not excluded and int(lacks[1]) != truly:
        yield f"it lacks {truly} GPUs"
    if reason == "GPUsTooScattered" and not excluded and truly > 0:
        yield f"it lacks {truly} GPUs, however they lie"
    if reason in ("InsufficientGPUs", "GPUsTooScattered") and not rooms:
        yield "no node is open to it"


def used_twice(cluster: mock_clusters.MockCluster) -> Iterator[str]:
    """Yield the devices that several running pods have (S24). This holds at every moment, not only when settled."""
    running = {pod["metadata"]["name"] for pod in cluster.pods() if pod["status"].get("phase") == "Running"}
    users = defaultdict(list)
    for name, held in given(cluster).items():
        for device in held if name in running else ():
            users[device].append(name)
    return (f"{device} is used by {pods}" for device, pods in users.items() if len(pods) > 1)


def _device_faults(cluster: mock_clusters.MockCluster) -> Iterator[str]:
    devices, there = given(cluster), {pod["metadata"]["name"]: pod for pod in cluster.pods()}
    count = Counter(device for held in devices.values() for device in held)
    for device, times in count.items():
        if times > 1:
            yield f"{device} is in {times} claims"
    for name, held in devices.items():
        pod = there.get(name)
        if pod is None or pod["status"].get("phase") in mock_clusters.DONE:
            yield f"the claim of {name}, which is gone, has {held}"
        elif gated(pod):
            yield f"{name} waits and has {held}"


def _waits_in_vain(cluster: mock_clusters.MockCluster, waiting: list[Any]) -> Iterator[str]:
    """Yield the gangs that could start now; with a strict queue only the first may."""
    for gang, wait, workers in waiting:
        running = len(workers) - len(wait)
        if not running and len(workers) < ((gang.kind in ("group", "marked") and gang.least) or gang.size):
            continue  # it waits for pods
        fellows = [each for each in cluster.gangs.values() if gang.group and each.group == gang.group]
        theirs = [pod for each in fellows for pod in cluster.pods(each.name) if alive(pod)]
        if gang.group and len(theirs) < gang.together:
            continue
        wait = [pod for pod in theirs if gated(pod)] or wait
        if running and records(cluster).get(record_of(cluster, gang), ("", ""))[1] == "DevicesNotPublished":
            continue  # it does not grow while nothing tells where its devices lie, and says so
        need = 1 if running else gang.least or len(wait)
        if cluster.effective_settings.queue == "fifo" and len(waiting) > 1:
            continue
        if _leaves_quota(cluster, gang, len(wait), waiting):
            continue
        if fits(cluster, gang, need) and quota_left(cluster, gang.tenant) >= len(wait) * gang.gpus:
            rooms = {node: len(devices) for node, devices in free(cluster).items()}
            record = records(cluster).get(record_of(cluster, gang))
            yield f"{gang.name}: waits though {need} pods of it fit: {record}; free: {rooms}"


def _leaves_quota(cluster: mock_clusters.MockCluster, gang: mock_clusters.Gang, count: int, waiting: list[Any]) -> bool:
    """Return whether so many pods of a gang would use up the quota of an earlier one that has waited too long."""
    # In the quick queue a gang is due by its expected run time, which only the scheduler knows.
    said = cluster.effective_settings.queue == "quick" and quota_keepers(cluster)
    has_deadline = bool(cluster.effective_settings.patience_s)
    if not (has_deadline or said) or gang.tenant not in cluster.quotas:
        return False
    left, order = quota_left(cluster, gang.tenant), list(cluster.gangs)
    for other, wait, workers in waiting:
        earlier = (-other.priority, order.index(other.name)) < (-gang.priority, order.index(gang.name))
        need = (other.least or other.size) * other.gpus
        queued = len(wait) == len(workers) >= (other.least or other.size) and need <= cluster.quotas[gang.tenant]
        helps = left < need or bool(kept_nodes(cluster))
        if earlier and queued and helps and other.tenant == gang.tenant and left - count * gang.gpus < need:
            return True
    return False


def differences(before: dict[Any, Any], after: dict[Any, Any]) -> Iterator[str]:
    for key in sorted(before.keys() | after.keys()):
        if before.get(key) != after.get(key):
            yield f"{key}: {before.get(key)} -> {after.get(key)}"
