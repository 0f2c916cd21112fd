"""A scheduler that dies in the middle of its writes."""

import asyncio
import os
import signal
import sys

from scheduler.common import faultpoint
from tests.patience import patient
from tests.support import live


async def killed(home: live.Cluster, point: str) -> None:
    """Run a scheduler that dies at a point, and wait for its death."""
    process = await asyncio.create_subprocess_exec(
        sys.executable,
        *("-m", "scheduler.service.cli", "run", "--kubeconfig", str(home.kubeconfig)),
        *("--no-leader-elect", "--host", "127.0.0.1", "--port", "0"),
        env=os.environ | {faultpoint.VARIABLE: point},
        stderr=asyncio.subprocess.DEVNULL,
    )
    try:
        async with asyncio.timeout(patient(120)):
            assert await process.wait() == -signal.SIGKILL, f"{point} was never reached"
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
