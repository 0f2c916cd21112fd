"""Writes the objects and the decision log of nodes with accelerator cards."""

import asyncio
import functools
import shutil
import tempfile
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from scheduler.common.apiserver import timestamps
from scheduler.core.model import (
    devices,
    nodes,
)
from scheduler.core.model.machine_models import catalog
from scheduler.core.model.resource_slices import node_slices
from tests.released.writers.files import NOW, put_json, unpack_fleets
from tests.support import clocks, live, mock_clusters, scenarios
from tests.support.mock_clusters import Gang

SLICES, CARDS = "resourceslices.resource.k8s.io", "accelerator.muster.dev"


PLURALS = (
    "nodes",
    "resourceslices",
    "deviceclasses",
    "resourceclaimtemplates",
    "jobs",
    "pods",
    "resourceclaims",
    "gangplacements",
)


def cards(count: int, kind: str, product: str) -> tuple[devices.Accelerator, ...]:
    return tuple(devices.Accelerator(index, kind, product, f"0000:{0xD0 + index:02x}:00.0") for index in range(count))


def template(name: str, count: int, kind: str) -> dict:
    cel = [{"cel": {"expression": f'device.attributes["gpu.muster.dev"].kind == "{kind}"'}}]
    return live.template(name, count, CARDS, selectors=cel)


async def leave_cards(cluster: mock_clusters.MockCluster, save: Callable[[mock_clusters.MockCluster], None]) -> None:
    """Fill one node with MI300X and one with FPGAs beside GPUs, and leave one Job waiting and one planned."""
    await cluster.home.stop()
    shutil.rmtree(cluster.settings["audit_folder"])  # The first term had other nodes.
    alone, mixed = scenarios.nodes(cluster)
    hgx = catalog.build_node_of_model("hgx-h100", mixed)
    hgx = replace(hgx, gpus=hgx.gpus[:2], nvlinks=(), nics=(), accelerators=cards(3, "fpga", "Alveo-U250"))
    for item in cluster.of(SLICES):
        cluster.delete(SLICES, item["metadata"]["name"])
    for machine in (nodes.NodeTopology(alone, accelerators=cards(8, "gpu-amd", "MI300X")), hgx):
        for item in node_slices.encode_node_as_slices(machine):
            cluster.create(SLICES, item)
    cluster.create("deviceclasses.resource.k8s.io", live.device_class(CARDS, "accelerator"))
    both = template("gpus-1", 1, "fpga")
    both["spec"]["spec"]["devices"]["requests"].append({"name": "gpu", "exactly": {"deviceClassName": live.GPU_CLASS}})
    for made in (template("gpus-2", 2, "gpu-amd"), template("gpus-8", 8, "gpu-amd"), both):
        cluster.delete(mock_clusters.TEMPLATES, made["metadata"]["name"])
        cluster.create(mock_clusters.TEMPLATES, made)
    await cluster.restart()
    for gang in (Gang("amd", "job", 2, 2), Gang("fpga", "job", 2, 1), Gang("waiting", "job", 1, 8)):
        cluster.submit(gang)
        await asyncio.sleep(10)
    answer = cluster.server._answer

    def save_between_claims(request, target, body):
        """Save the objects as a crash would leave them: of the two claims of the plan, only one is allocated."""
        if target.kind.plural == "resourceclaims" and request.method != "GET":
            own = (each for each in cluster.of(mock_clusters.CLAIMS) if each["metadata"]["name"].startswith("planned"))
            if sum("allocation" in (each.get("status") or {}) for each in own) == 1:
                save(cluster)
        return answer(request, target, body)

    cluster.server._answer = save_between_claims
    cluster.submit(Gang("planned", "job", 2, 2))
    await asyncio.sleep(10)
    await cluster.home.stop()


def write_cards(folder: Path) -> None:
    """Write the objects and the decision log."""

    def save(cluster: mock_clusters.MockCluster) -> None:
        storages = {kind.plural: kind.storage for kind in cluster.server.objects.served.values()}
        objects = {plural: cluster.of(storages[plural]) for plural in PLURALS}
        put_json(folder / "cluster.json", objects | {"stopped": timestamps.timestamp()})

    with pytest.MonkeyPatch.context() as patched, tempfile.TemporaryDirectory() as scratch:
        patched.setattr(clocks, "START", NOW)
        logs = Path(scratch) / "decisions"
        scenarios.run(
            Path(scratch), patched, functools.partial(leave_cards, save=save), "hgx-h100=2", audit_folder=str(logs)
        )
        shutil.copytree(logs, folder / "decisions")
    unpack_fleets(folder / "decisions")
