"""The guide's script under a real torchrun, beside a whole scheduler. The test plays the kubelet's downward API."""

import asyncio
import contextlib
import os
import re
import shutil
import socket
from pathlib import Path

import pytest

from scheduler.core.model import annotations, names
from tests.patience import patient
from tests.support import live
from tests.testbed.machine import networks

ROOT = Path(__file__).parents[3]
EXAMPLE = ROOT / "deploy/scheduler/notice"
TORCHRUN = os.environ.get("MUSTER_TORCHRUN") or shutil.which("torchrun")


def test_the_guide_shows_parts_of_the_example():
    section = (ROOT / "docs/guides/researchers.md").read_text().split("## Save work before")[1].split("\n## ")[0]
    blocks = re.findall(r"^```\w+\n# (\S+)\n(.*?)^```", section, re.M | re.S)
    assert len(blocks) == 2 and all(text in (ROOT / path).read_text() for path, text in blocks)
    used = set(re.findall(r"muster\.dev/[a-z-]+", "".join((ROOT / path).read_text() for path, _ in blocks)))
    assert (
        {names.NOTICE_PERIOD, names.EVICTION_TIME}
        <= used
        <= {*annotations.READ_ANNOTATIONS, *annotations.WRITTEN_ANNOTATIONS}
    )


def test_the_researchers_guide_shows_parts_of_the_example():
    guide = (ROOT / "docs/guides/researchers.md").read_text()
    blocks = re.findall(r"^```\w+\n# deploy/scheduler/notice/(\S+)\n(.*?)^```", guide, re.M | re.S)
    assert len(blocks) == 4 and all(text in (EXAMPLE / name).read_text() for name, text in blocks)


@pytest.fixture
def loopback_only():
    """A network without other interfaces, because torchrun's store listens on all of them, whatever its options."""
    with contextlib.ExitStack() as stack:
        try:
            stack.enter_context(networks.private(networks.LOOPBACK))
        except OSError as error:
            pytest.skip(f"torchrun needs a network of its own, which takes root and iproute2: {error}")
        yield


@contextlib.asynccontextmanager
async def training(folder, url, ranks):
    """Run the script, and yield a function that waits for a line of its output and returns the number in it."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    env = {"NOTICE": f"{folder}/notice", "CHECKPOINT": f"{folder}/train.pt", "ACCOUNT": str(folder), "POD_URL": url}
    env |= {"STEPS": "100000", "GLOO_SOCKET_IFNAME": "lo", "OMP_NUM_THREADS": "1", "PATH": os.environ["PATH"]}
    options = f"--nproc-per-node={ranks}", "--master-addr=127.0.0.1", f"--master-port={port}", "--local-addr=127.0.0.1"
    process = await asyncio.create_subprocess_exec(
        TORCHRUN, *options, EXAMPLE / "train.py", env=env, stdout=asyncio.subprocess.PIPE
    )

    async def printed(words):
        async with asyncio.timeout(patient(120)):
            async for line in process.stdout:
                if found := re.search(rf"{words} (\d+)", line.decode()):
                    return int(found[1])
        raise AssertionError(f"torchrun ended without {words!r}")

    try:
        yield printed
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.terminate()
        await process.communicate()


@pytest.mark.external
@pytest.mark.skipif(not TORCHRUN, reason="torchrun is neither on PATH nor in MUSTER_TORCHRUN: install PyTorch")
async def test_the_script_saves_on_notice_and_resumes_after_the_eviction(tmp_path, loopback_only):
    (tmp_path / "token").write_text("test")
    (tmp_path / "notice").write_text("")
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await home.start(max_notice_s=3600, max_grace_s=0)
        await home.create(live.pod("train", "train", 1, notice_period="1h"))
        await home.bound("train")
        url = f"{home.server.url}/api/v1/namespaces/default/pods/train"

        async def projected():
            text = (await home.pods())["train"]["metadata"]["annotations"].get(names.EVICTION_TIME, "")
            return bool((tmp_path / "notice").write_text(text))

        async with training(tmp_path, url, ranks=2) as printed:
            assert await printed("rank 0 starts at step") == 0 and not (tmp_path / "train.pt").exists()
            urgent = live.pod("urgent", "urgent", 1)
            urgent["spec"]["priority"] = 1000
            await home.create(urgent)
            await home.until(projected)
            step = await printed("saved step")
            await home.bound("urgent")
            assert "train" not in await home.pods()
        (tmp_path / "notice").write_text("")
        async with training(tmp_path, url, ranks=1) as printed:
            assert await printed("rank 0 starts at step") == step + 1
