"""Kueue as its administrator sets it up for pods that ask for nvidia.com/gpu, by the recipes of docs/reference/kueue.md.

Only Kueue's configuration depends on who serves the GPUs. Its queues and the workloads are the same everywhere.
"""

import asyncio
from collections.abc import Sequence

import yaml

from scheduler.common.apiserver import client
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.controller.kueue import admission_check
from scheduler.core.model import names
from scheduler.programs.installation import kueue_releases
from tests.live import sites, teams, work
from tests.testbed import versions
from tests.testbed.controllers import kueue, manifests

GPU = "nvidia.com/gpu"
CHECK = "muster-placement"
RETRYING = "muster-retrying"
QUEUE = "main"
QUEUED = {work.QUEUE_LABEL: QUEUE}
"""The label of a workload."""
IN_ONE_RACK = {"kueue.x-k8s.io/podset-required-topology": work.RACK}
"""The annotation of its pod template."""

RECIPE = sites.ROOT / "deploy" / "kueue" / "configuration.yaml"


def start_kueue(
    site: sites.Site,
    device_class: str = "",
    frameworks: Sequence[str] = sites.FRAMEWORKS,
    *,
    without_gates: bool = False,
) -> None:
    """Start Kueue with Muster's check, in the place of one that runs. Not to be called in an event loop.

    `device_class` is the one whose claims Muster makes of nvidia.com/gpu. It is "" for the device plugin, with which Kueue
    keeps its defaults. Otherwise it gets the feature gates that `doctor` advises for flavors with a topology, unless it
    is to run `without_gates`.
    """
    recipe = yaml.safe_load(RECIPE.read_text().replace("gpu.muster.dev", device_class))
    if device_class and not without_gates:
        release = kueue_releases.find_known_release(f"kueue:{versions.locked('controllers', 'sigs.k8s.io/kueue')}")
        assert release, "add the testbed's release of Kueue to kueue_releases"
        recipe["featureGates"] = dict.fromkeys(kueue_releases.gates_to_turn_off(release), False)
    site.home.parts.stop("kueue")
    kueue.start(site.home, frameworks=frameworks, settings=recipe if device_class else {"resources": {}})
    asyncio.run(_apply(site, sites.manifest("kueue.yaml")))


async def _apply(site: sites.Site, items: list[JsonDict]) -> None:
    async with await client.Client.connect(site.home.kubeconfig) as api:
        await manifests.apply(api, items)


async def create(
    team: teams.Team, gpus: int, by_topology: dict[str, str] | None = None, tolerates: bool = True
) -> None:
    """Give a team the queue `QUEUE`, with Muster's check and one quota of nvidia.com/gpu.

    With `by_topology`, labels that all its GPU nodes have, the flavor has a Topology of blocks, racks and hosts. It then
    `tolerates` the taint nvidia.com/gpu too: Kueue's own placing does not know what admission adds to pods.
    """
    objects = [flavor := kueue.flavor(team.name)]
    if by_topology:
        levels = [{"nodeLabel": label} for label in (work.BLOCK, work.RACK, "kubernetes.io/hostname")]
        metadata = {"name": team.name}
        objects.insert(
            0, {"apiVersion": kueue.VERSION, "kind": "Topology", "metadata": metadata, "spec": {"levels": levels}}
        )
        flavor["spec"] = {"nodeLabels": by_topology, "topologyName": team.name}
        flavor["spec"]["tolerations"] = (
            [{"key": GPU, "operator": "Exists", "effect": "NoSchedule"}] if tolerates else []
        )
    objects.append(kueue.cluster_queue_of(team.name, {"cpu": 1000, "memory": "1Ti", GPU: gpus}, CHECK))
    await manifests.apply(team.api, [*objects, kueue.local_queue(team.name, QUEUE, team.name)])


async def retrying_check(team: teams.Team) -> str:
    """Create a check of Muster that answers Retry for gangs that do not fit, and return its name."""
    check = kueue.admission_check(RETRYING, admission_check.CONTROLLER)
    check["metadata"]["annotations"] = {names.WITHOUT_CAPACITY: "retry"}
    await manifests.apply(team.api, [check])
    return RETRYING


async def used_gpus(team: teams.Team) -> int:
    """Return how much of the team's quota of nvidia.com/gpu is reserved."""
    status = (await team.api.get(f"/apis/{kueue.VERSION}/clusterqueues/{team.name}")).get("status") or {}
    reserved = (each for flavor in status.get("flavorsReservation") or () for each in flavor["resources"])
    return sum(int(each["total"]) for each in reserved if each["name"] == GPU)
