"""Play the demo: a gang on exact devices, what the driver makes of them, a refusal, a wait, and the log decided again."""

import asyncio
import sys
import tempfile
from pathlib import Path
from typing import Any

from dra_driver.claims import allocated_claims
from scheduler.record import replays
from tests.support import live
from tools.demo import jobset, stage

RACK = "muster.dev/rack"


def say(*lines: str) -> None:
    print(*lines, sep="\n", flush=True)


def act(number: int, words: str) -> None:
    say("", f"{number}. {words}", "-" * (len(words) + 3))


async def main() -> int:
    """Play all acts; exit code 0 when everything came out as told."""
    with tempfile.TemporaryDirectory(prefix="muster-demo-") as folder:
        async with stage.stage(Path(folder)) as scene:
            said = "two of them with the DRA driver on mock GPUs" if scene.drivers else "all simulated"
            say(f"A cluster of 8 HGX H100 nodes in two racks, {said}; a mock API server binds the pods.")
            if scene.why_no_driver:
                say(f"(The driver's mock GPUs can't be used here: {scene.why_no_driver})")
            await gang(scene)
            await devices(scene)
            await refusal(scene)
            await waiting(scene)
        return again(Path(folder) / "audit")


async def gang(scene: stage.Stage) -> None:
    """Place four pods with eight GPUs each in one rack."""
    act(1, "A JobSet of 4 pods x 8 GPUs that requires one rack")
    names = await jobset.create(scene.home, "train", 4, "eight", required_level=RACK)
    placed = await scene.home.bound(*names)
    claims = await scene.home.claims()
    for rank, name in enumerate(names):
        own = [device.partition("/")[2] for device in claims[name]]
        say(f"   rank {rank}  {name}  {placed[name]}  {' '.join(own)}")
    record = await scene.home.placement("jobset-train")
    plan = (record or {})["spec"]["plan"]
    say(
        f"   GangPlacement jobset-train: {plan['level']} {plan['domain']}, {plan['bandwidthMBs'] / 1000:.0f} GB/s predicted"
    )


async def devices(scene: stage.Stage) -> None:
    """Show what a container gets of its claim."""
    if not scene.drivers:
        return
    act(2, "The devices that the driver passes to each container")
    for name, pod in sorted((await scene.home.pods()).items()):
        driver = scene.drivers.get(pod["spec"].get("nodeName", ""))
        if driver is None:
            continue
        made = pod["status"]["resourceClaimStatuses"][0]["resourceClaimName"]
        item = await scene.home.api.get(f"/apis/resource.k8s.io/v1/namespaces/default/resourceclaims/{made}")
        ids = await stage.prepared(driver, allocated_claims.reference("default", made, item["metadata"]["uid"]))
        say(f"   {name}: {len(ids)} CDI devices, {ids[0]} ...")


async def reported(scene: stage.Stage, gang_name: str, phase: str) -> dict[str, Any]:
    async def ask() -> Any:
        record = await scene.home.placement(gang_name)
        return record if record and (record.get("status") or {}).get("phase") == phase else None

    record: dict[str, Any] = await scene.home.until(ask)
    return record


async def refusal(scene: stage.Stage) -> None:
    """Ask for what no rack can hold."""
    act(3, "A gang of 5 x 8 GPUs in one rack: it can never run here")
    await scene.home.create(*(live.pod(f"huge-{i}", "huge", 5, required_level=RACK) for i in range(5)))
    record = await reported(scene, "gang-huge", "Rejected")
    say(f"   {record['status']['reason']}: {record['status']['message']}")


async def waiting(scene: stage.Stage) -> None:
    """Ask for more than is free, then make room."""
    act(4, "A gang of 6 x 8 GPUs while 4 nodes are free: all its pods wait until the first gang has ended")
    await scene.home.create(*(live.pod(f"next-{i}", "next", 6) for i in range(6)))
    record = await reported(scene, "gang-next", "Waiting")
    say(f"   {record['status']['reason']}: {record['status']['message']}")
    for rank in range(4):
        await scene.home.api.delete(f"/api/v1/namespaces/default/pods/train-workers-0-{rank}", grace_s=0)
    placed = await scene.home.bound(*(f"next-{i}" for i in range(6)))
    say(f"   The gang train has ended, and the gang next is running on {len(set(placed.values()))} nodes")


def again(audit: Path) -> int:
    """Decide again from the log."""
    act(5, "A replay of the decision log gives the same decisions")
    done = replays.replay(audit)
    same = "every byte is the same" if done.difference is None else f"line {done.difference.number} differs"
    say(f"   {done.events} events, {done.starts} starts, {done.refusals} refusals: {same}")
    return 0 if done.difference is None and done.starts == 2 else 1


if __name__ == "__main__":
    sys.exit(asyncio.run(main()))
