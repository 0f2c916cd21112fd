"""What a container must see of the devices that it was given, and nothing more."""

import json
from collections.abc import Iterable, Sequence

from scheduler.common.apiserver.json_objects import JsonDict
from tests.driver.hardware import sysfs
from tests.driver.on_nodes import live

CONTROL = {("/dev/nvidiactl", 195, 255), ("/dev/nvidia-uvm", sysfs.UVM, 0), ("/dev/nvidia-uvm-tools", sysfs.UVM, 1)}
SEARCHED = ("/usr/lib/x86_64-linux-gnu", "/usr/lib64")
"""Folders in which the loaders of common images look for libraries."""
ASKED = ("libcuda.so", "libcuda.so.1", "libnvidia-ml.so.1")
"""Names under which programs ask for them."""
MPS_CONTROL = "usr/bin/nvidia-cuda-mps-control"
EVERYBODYS = (1, 5, 136)
"""Major numbers of the devices of every container: memory, terminals."""
GIVEN = ("", "ENXIO")
"""What opening says where the container may: the machine of a test has no driver for it."""


def check(seen: JsonDict, driver: live.Driver, claim: JsonDict) -> list[str]:
    """Check a container's report against its allocated claim; return the UUIDs in the order of the claim."""
    devices = [node["device"] for node in claim["status"]["allocation"]["devices"]["results"]]
    gpus = {gpu.name: gpu for gpu in driver.machine.gpus}
    made = live.instances(driver)
    mine = {uuid: place for uuid, place in made.items() if uuid in seen["env"]["MUSTER_DEVICES_GPU"].split(",")}
    uuids = [gpus[name].uuid for name in devices] if set(devices) <= set(gpus) else sorted(mine)
    given = {gpus[name].index for name in devices if name in gpus} | {gpu for gpu, _ in mine.values()}
    assert uuids and len(uuids) == len(devices)
    assert seen["env"]["MUSTER_DEVICES_GPU"] == ",".join(uuids)
    whole = [gpus[name].pci_bus_id for name in devices if name in gpus]
    numbers = [sorted(whole).index(address) for address in whole]
    order = ",".join(map(str, numbers)) if numbers != sorted(numbers) else None
    assert seen["env"].get("CUDA_VISIBLE_DEVICES") == order
    assert seen["env"]["NVIDIA_VISIBLE_DEVICES"] == "void"
    expected = CONTROL | {(f"/dev/nvidia{index}", 195, index) for index in given} | set(_capabilities(mine.values()))
    nodes = [node for node in seen["devices"] if node["major"] not in EVERYBODYS]
    assert {(node["path"], node["major"], node["minor"]) for node in nodes} == expected and len(nodes) == len(expected)
    assert [node for node in nodes if node["open"] not in GIVEN] == []
    for node in seen["probes"]:
        assert (node["open"] in GIVEN) == (node["minor"] in given), f"the devices cgroup of the container: {node}"
    _mounts(seen, driver)
    _metadata(seen, claim, devices, uuids)
    return uuids


def _capabilities(places: Iterable[tuple[int, int]]) -> list[tuple[str, int, int]]:
    """Return the two nodes of each GPU instance and its compute instance."""
    minors = [sysfs.capability(*place) + part for place in places for part in (0, 1)]
    return [(f"/dev/nvidia-caps/nvidia-cap{minor}", sysfs.CAPS, minor) for minor in minors]


def _mounts(seen: JsonDict, driver: live.Driver) -> None:
    """The driver's files are there, read-only, and the hook was told to link their other names."""
    mounts = {mount["target"]: mount["options"].split(",") for mount in seen["mounts"]}
    wanted = {f"/{driver.of_branch(name)}" for name in (*sysfs.LIBRARIES, sysfs.PROGRAM)}
    hooked = (driver.root / sysfs.HOOKED).read_text().split()
    assert {word.partition("::")[2] for word in hooked} >= {f"{folder}/{name}" for folder in SEARCHED for name in ASKED}
    if (driver.root / MPS_CONTROL).exists():
        wanted.add(f"/{MPS_CONTROL}")
    assert {mount for mount in mounts if mount.startswith(("/usr/", "/run/nvidia"))} == wanted
    assert all("ro" in mounts[mount] for mount in wanted)


def _metadata(seen: JsonDict, claim: JsonDict, devices: Sequence[str], uuids: Sequence[str]) -> None:
    """The file of the request (KEP-5304) names the devices and their UUIDs, in order."""
    folder = f"/var/run/kubernetes.io/dra-device-attributes/resourceclaims/{claim['metadata']['name']}"
    path = f"{folder}/gpu/{live.DRIVER}-metadata.json"
    assert list(seen["metadata"]) == [path]
    document = json.loads(seen["metadata"][path])
    assert document["metadata"]["uid"] == claim["metadata"]["uid"]
    (request,) = document["requests"]
    assert [device["name"] for device in request["devices"]] == list(devices)
    assert [device["attributes"]["uuid"]["string"] for device in request["devices"]] == list(uuids)
