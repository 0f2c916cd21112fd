"""Whether the host's ``nvidia-imex`` works. Without it an IMEX channel shares no memory, and NCCL fails at its start."""

import asyncio
import contextlib
import os
import re
from pathlib import Path

from dra_driver.device_sharing import driver_programs
from scheduler.core.model import nodes

DAEMON, CONTROL = nodes.IMEX, "nvidia-imex-ctl"
SOCKET = "etc/nvidia-imex/imex_ctrl.sock"
"""Where NVIDIA's DRA driver expects the daemon's command socket, which is off unless the administrator enables it."""

REMEDY = f"start {DAEMON} on the node, or set --imex-channel=never if pods need no NVLink between nodes"

_READY = re.compile(r"(?<!NOT )\bREADY\b")


async def problem(root: Path, programs: driver_programs.Programs) -> str:
    """Return why the daemon does not work, or "". One that cannot be asked only has to run."""
    programs = await asyncio.to_thread(programs.now)
    control = programs.smi.with_name(CONTROL)
    socket = (root if programs.root == driver_programs.TOP else driver_programs.TOP) / SOCKET
    if not all(os.path.lexists(programs.root / path.relative_to(driver_programs.TOP)) for path in (control, socket)):
        return "" if await asyncio.to_thread(_runs, root) else f"{DAEMON} is not running"
    try:
        answer = await driver_programs.run(programs.command(control, "-q", f"--u={socket}"), env=programs.environment)
    except driver_programs.SharingError as error:
        return f"{DAEMON} does not answer: {error}"
    return "" if _READY.search(answer) else f"{DAEMON} is not ready: {answer}"


def _runs(root: Path) -> bool:
    for process in (root / "proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # it has ended meanwhile
            if (process / "comm").read_bytes().strip() == DAEMON.encode():
                return True
    return False
