"""Programs whose data goes straight to GPU memory, past the host's, find the kernel modules for that."""

import json
from typing import Any

import pytest

from tests.driver import objects


@pytest.mark.parametrize("loaded", [True, False])
async def test_containers_have_the_nodes_of_gdrcopy_and_gpudirect_storage(make_node: Any, loaded: bool) -> None:
    node = make_node()
    nodes = ["dev/gdrdrv", "dev/nvidia-fs0", "dev/nvidia-fs1"]
    (node.root / "run/udev").mkdir(parents=True)  # is there without the modules too
    (node.root / "etc").mkdir()
    for name in (*(nodes if loaded else ()), "etc/cufile.json"):
        (node.root / name).touch()
    async with node.driver(), node.kubelet() as calls:
        wanted = node.claims.add(objects.claim(1, "gpu-3"))
        assert (await calls.prepare(wanted))[wanted.uid].error == ""
        (path,) = node.cdi.glob("*")
    common = json.loads(path.read_text())["containerEdits"]
    there = {item["path"]: item["hostPath"] for item in common["deviceNodes"]}
    there |= {mount["containerPath"]: mount["hostPath"] for mount in common["mounts"]}
    for name in (*nodes, "run/udev", "etc/cufile.json"):
        assert there.get(f"/{name}") == (str(node.root / name) if loaded else None)
