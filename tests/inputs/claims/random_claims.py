"""Draws nodes and claims with arbitrary drivers, attributes, lists, capacities and constraints, and plans them with Muster.

The draws leave out what the manual's table of limits lists (docs/reference/devices.md).
"""

import random
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from scheduler.controller.writer import allocation_status
from scheduler.core.model import gangs, reasons
from scheduler.core.placement import engine, placements
from scheduler.core.snapshot import snapshots
from scheduler.inputs.claims import device_assignment, pod_requests
from scheduler.inputs.cluster import fleet
from scheduler.inputs.objects import claims, device_classes, nodes, resource_slices
from scheduler.inputs.workloads import plans
from tests.core.placement.fleets import compiled
from tests.support import fleets, nvidia_devices
from tests.testbed.fleet import vendor_slices
from tests.testbed.fleet.vendor_slices import AMD, DRANET, NUMA, NVIDIA, ROOT

type Json = dict[str, Any]

DOMAIN = "example.com"
ID = f"{DOMAIN}/id"
"""An attribute with the driver and name of a device, by which a test can select exactly that one."""

ATTRIBUTES = (NUMA, ROOT, f"{DOMAIN}/colour", f"{DOMAIN}/odd", f"{DOMAIN}/firmware", f"{DOMAIN}/any")
SIZE = f"device.attributes['{DOMAIN}'].size"
TAINT = {"key": f"{DOMAIN}/worn", "effect": "NoSchedule"}


@dataclass(frozen=True)
class Case:
    """The slices of each node, the DeviceClasses, the claims of one pod, and the number of such pods in the gang."""

    slices: dict[str, list[Json]]
    classes: list[Json]
    claims: list[Json]
    pods: int


@dataclass(frozen=True)
class _Driver:
    """How a driver publishes its devices. `capacity` is the name of the one by which they are shared, or ""."""

    name: str
    pool: str = "{node}"
    capacity: str = ""
    has_counters: bool = False
    is_partitioned: bool = False


def draw(seed: int) -> Case:
    dice = random.Random(seed)
    shared, partitioned = _Driver(NVIDIA, capacity="memory"), _Driver(NVIDIA, is_partitioned=True)
    gpus = dice.choice((shared, partitioned, _Driver(NVIDIA), _Driver(NVIDIA), _Driver(AMD)))
    others = [_Driver(DRANET)] * (dice.random() < 0.3)
    for _ in range(dice.choice((0, 1, 1, 2))):
        name = f"{''.join(dice.choices('abcdef', k=6))}.{dice.choice(('io', 'example.org'))}"
        capacity = dice.choice(("", "", "cores", f"{name}/cores", f"{DOMAIN}/bandwidth"))
        pool = dice.choice(("{node}", "{node}", "{node}-first"))
        others.append(_Driver(name, pool, capacity, not capacity and dice.random() < 0.3))
    names, hardware = [f"n{number}" for number in range(dice.choice((1, 1, 2, 3)))], dice.random()
    slices = {}
    for node in names:
        own = random.Random(hardware if dice.random() < 0.5 else dice.random())
        drivers = [gpus, *(each for each in others if node == "n0" or own.random() < 0.8)]
        slices[node] = [item for driver in drivers for item in _slices(own, driver, node, driver is gpus)]
    wanted = [_claim(dice, gpus, others) for _ in range(dice.choice((1, 1, 1, 2)))]
    classes = [vendor_slices.device_class(driver.name) for driver in (gpus, *others)]
    if gpus.is_partitioned:
        selector = classes[0]["spec"]["selectors"][0]["cel"]
        selector["expression"] = selector["expression"].replace("== 'gpu'", "== 'mig'")
    return Case(slices, classes, wanted, dice.choice((1, 1, 2, 3)))


def _value(dice: random.Random, attribute: str) -> Json:
    kind = {NUMA: "int", ROOT: "string"}.get(attribute) or {
        "colour": "string",
        "odd": "bool",
        "firmware": "version",
    }.get(attribute.rpartition("/")[2], dice.choice(("int", "string", "bool")))
    values = {
        "int": (0, 1, 2),
        "string": ("0", "1", "pci2"),
        "bool": (False, True),
        "version": ("1.0.0", "1.0.0+a", "2.1.0"),
    }
    if dice.random() < 0.7:
        return {kind: dice.choice(values[kind])}
    return {f"{kind}s": dice.sample(values[kind], dice.randint(1, 2))}


def _slices(dice: random.Random, driver: _Driver, node: str, has_gpus: bool) -> list[Json]:
    entries, products = [], dice.choice((["NVIDIA A30"], ["NVIDIA A30"], ["Tesla T4"], ["NVIDIA A30", "Tesla T4"]))
    is_shared = driver.capacity and not (has_gpus and dice.random() < 0.3)
    for index in range(dice.randint(2, 6) if has_gpus else dice.randint(1, 5)):
        name = f"{'nic' if driver.name == DRANET else 'gpu' if has_gpus or dice.random() < 0.1 else 'device'}-{index}"
        known = {"type": "gpu", "productName": dice.choice(products)} if has_gpus else {}
        own = {
            "uuid": f"{node}-{driver.name}-{index}",
            ID: f"{driver.name}/{name}",
            f"{DOMAIN}/size": dice.randint(1, 3),
        }
        entry = vendor_slices.device(name, known | own)
        present = (each for each in ATTRIBUTES if dice.random() < 0.93 or (each, driver.name) == (ROOT, DRANET))
        entry["attributes"] |= {each: _value(dice, each) for each in present}
        if has_gpus:
            entry["capacity"] = {"memory": {"value": "40Gi"}}
        if has_gpus and is_shared:
            entry["capacity"]["memory"]["requestPolicy"] = {
                "default": "40Gi",
                "validRange": {"min": "1Gi", "step": "1Gi"},
            }
        elif is_shared:
            policies = (
                {},
                {"default": "1", "validValues": ["1", "2"]},
                {"default": "2", "validRange": {"min": "1", "step": "1"}},
            )
            policy = dice.choice(policies)
            entry["capacity"] = {
                driver.capacity: {"value": dice.choice("234")} | ({"requestPolicy": policy} if policy else {})
            }
        if is_shared and (has_gpus or "requestPolicy" in entry["capacity"][driver.capacity] or dice.random() < 0.7):
            entry["allowMultipleAllocations"] = True
        if driver.has_counters:
            entry["consumesCounters"] = [{"counterSet": "card", "counters": {"lanes": {"value": dice.choice("112")}}}]
        if not has_gpus and driver.name != DRANET and dice.random() < 0.1:
            entry["taints"] = [TAINT]
        entries += _partitions(entry, dice.randint(1, 2)) if driver.is_partitioned else [entry]
    items = [vendor_slices.resource_slice(driver.name, node, entries)]
    if driver.has_counters:
        items.append(vendor_slices.resource_slice(driver.name, node, []))
        items[1]["metadata"]["name"] += "-counters"
        items[1]["spec"]["sharedCounters"] = [{"name": "card", "counters": {"lanes": {"value": dice.choice("234")}}}]
    for item in items:
        item["spec"]["pool"] |= {"name": driver.pool.format(node=node), "resourceSliceCount": len(items)}
    return items


def _partitions(gpu: Json, count: int) -> Iterator[Json]:
    """Yield static MIG partitions, which have the attributes of their GPU."""
    for start in range(count):
        entry = nvidia_devices.nvidia_mig(int(gpu["name"][-1]), "1g.5gb", 19, start, 1)
        uuid = gpu["attributes"]["uuid"]
        own = {
            "parentUUID": uuid,
            "uuid": {"string": f"{start}-{uuid['string']}"},
            ID: {"string": f"{NVIDIA}/{entry['name']}"},
        }
        yield entry | {"attributes": gpu["attributes"] | entry["attributes"] | own}


def _request(dice: random.Random, driver: _Driver, is_gpu: bool) -> Json:
    asked: Json = {"deviceClassName": driver.name, "allocationMode": "ExactCount", "count": dice.choice((1, 1, 1, 2))}
    if dice.random() < 0.3:
        texts = f"{SIZE} > 1", f"{SIZE} != 2", f"!device.attributes['{driver.name}'].uuid.endsWith('-0')"
        asked["selectors"] = [{"cel": {"expression": dice.choice(texts)}}]
        if dice.random() < 0.25:
            asked |= {"allocationMode": "All", "count": 0}
    if driver.capacity and (is_gpu or dice.random() < 0.8):
        name = dice.choice((driver.capacity, driver.capacity.removeprefix(f"{driver.name}/")))
        asked["capacity"] = {"requests": {name: "20Gi" if is_gpu else dice.choice(("500m", "1", "1500m", "2"))}}
    if not is_gpu and dice.random() < 0.3:
        asked["tolerations"] = [{"key": TAINT["key"], "operator": "Exists"}]
    if dice.random() < 0.15:
        asked["derivedAttributes"] = [{"name": ATTRIBUTES[-1], "expression": dice.choice((SIZE, f"[int({SIZE}), 1]"))}]
    return asked


def _claim(dice: random.Random, gpus: _Driver, others: list[_Driver]) -> Json:
    drivers = [gpus, *dice.choices([gpus, *others, *others], k=dice.choice((0, 1, 1, 2, 3)))]
    requests, names = [], []
    for name, driver in zip("abcd", drivers, strict=False):
        if dice.random() < 0.15:
            second = dice.choice(others) if driver in others else driver
            listed = [
                _request(dice, each, each is gpus) | {"name": sub} for sub, each in (("x", driver), ("y", second))
            ]
            requests.append({"name": name, "firstAvailable": listed})
            names.append(dice.choice((name, f"{name}/x")))
        else:
            requests.append({"name": name, "exactly": _request(dice, driver, driver is gpus)})
            names.append(name)
    dice.shuffle(requests)
    constraints = [
        {
            dice.choice(("matchAttribute", "matchAttribute", "distinctAttribute")): dice.choice(
                (*ATTRIBUTES, *ATTRIBUTES, f"{gpus.name}/{'parentUUID' if gpus.is_partitioned else 'uuid'}")
            ),
            "requests": dice.sample(names, dice.randint(0, len(names))),
        }
        for _ in range(dice.choice((0, 1, 1, 1, 2, 3)))
    ]
    return {"requests": requests, "constraints": constraints}


GIVEN_UP = "Muster found no combination of the pods' alternatives, or no grouping of a pod's constrained shares"
"""The answer for the two limits of the manual that the draws cannot leave out."""


def plan(case: Case) -> dict[str, list[list[Json]]] | str:
    """Return the allocation results that Muster writes for each claim, by node, or else why it does not start the gang."""
    known = fleet.Fleet()
    for node, items in case.slices.items():
        known.update(nodes.read(fleets.node_object(node)))
        for item in items:
            known.update(resource_slices.read(item))
    topology = known.compile(fleets.MUSTER).topology
    by_name = {item["metadata"]["name"]: item for item in case.classes}
    classes = {name: device_classes.read(item) for name, item in by_name.items()}
    objects = {f"c{number}": {"spec": {"devices": claim}} for number, claim in enumerate(case.claims)}
    specs = {name: claims.read_spec(item["spec"]) for name, item in objects.items()}
    try:
        request = pod_requests.of(fleets.pod(), specs, classes, known)
    except pod_requests.RequestError as error:
        return str(error)
    gang = gangs.Gang("g", (gangs.Role("r", case.pods, request),))
    answer = engine.place(snapshots.empty(topology), gang, compiled(topology))
    if not isinstance(answer, placements.Placement):
        is_mixed = case.pods > 1 and request.alternatives and answer.reason is reasons.Reason.SEARCH_LIMIT
        return GIVEN_UP if is_mixed or answer.is_device_search_cut_off else str(answer)
    results: dict[str, list[list[Json]]] = {}
    for grant in answer.grants:
        node = topology.nodes[grant.node].name
        granted = device_assignment.Granted(
            grant, list(map(str, range(1, 1 + device_assignment.most_shares(specs, grant))))
        )
        for name, rows in device_assignment.assign(
            specs, classes, known.catalog(), known.machine(node), granted
        ).items():
            body = allocation_status.body(objects[name], node, plans.PlannedClaim(name, "", rows), by_name.get, "")
            assert claims.read({"metadata": {"name": name}, "status": {"allocation": body}}).rows == rows
            results.setdefault(node, []).append(body["devices"]["results"])
    return results
