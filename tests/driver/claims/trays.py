"""Claims on a tray of an NVL72."""

import json
from typing import Any

from tests.driver import allocations, host

IMEX = "/dev/nvidia-caps-imex-channels/channel0"
TRAY = host.machine("gb200-nvl72")


async def prepared(make_node: Any, claim: dict[str, Any]) -> str:
    """Prepare a claim on a tray of an NVL72, and return its CDI file."""
    node = make_node("gb200-nvl72")
    devices = node.root / "proc/devices"
    devices.write_text(devices.read_text() + "511 nvidia-caps-imex-channels\n")
    async with node.driver(), node.kubelet() as calls:
        reference = node.claims.add(claim)
        answer = (await calls.prepare(reference))[reference.uid]
        assert answer.error == ""
        ids = [row.get("shareID", "") for row in allocations.results(claim)]
        assert [device.share_id for device in answer.devices] == ids, "the kubelet knows an allocation by its share id"
        (path,) = node.cdi.glob("*")
        text = json.dumps(json.loads(path.read_text()))
        await calls.unprepare(reference)
    return text
