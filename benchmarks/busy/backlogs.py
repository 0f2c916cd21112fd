"""One user's sweep or backlog: what an event costs beside release 0.4.0, and whether the webhook answers meanwhile."""

import asyncio
import contextlib
import functools
import http.client
import json
import os
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent import futures
from pathlib import Path

from benchmarks import figure
from benchmarks.busy import backlog_trials
from scheduler.endpoints.webhook import webhook
from tests.deploy.installation_on_nodes import former_release
from tests.support import live, mock_clusters

RELEASE = "9960d510"
SCRIPT, FORMER_TRIALS = "benchmarks/busy/backlog_trials.py", "8547f7f9"
"""The release has no such script. That of 0.6.0 runs the same trials, and imports the modules by their former paths."""

SIZES = {"sweep": 10_000, "jobs": 5000}
EVENTS = {
    "label on a waiting pod": "sweep",
    "pod ends": "sweep",
    "Job arrives": "jobs",
    "first Tenant": "jobs",
    "unrelated Tenant": "jobs",
}
REPEATS = 3
"""The release gets only one event of each kind, because it takes up to half a minute for it."""

TIMEOUT_S, CALL_S, PATIENCE_S = 2.0, 0.1, 900.0
"""The webhook's timeout in the chart, the pause between calls, and how long the scheduler may take for a step."""


def _trial(play: str, size: int, release: str) -> dict[str, float]:
    with tempfile.TemporaryDirectory() as folder:
        if release:
            if problem := former_release.lacking(release):
                raise figure.Missing(problem)
            former_release.unpack(release, Path(folder))
            former_release.unpack(FORMER_TRIALS, Path(folder), SCRIPT)
        source = Path(folder) if release else Path(__file__).parents[2]
        argv = [sys.executable, "-P", str(source / SCRIPT), play, str(size), str(1 if release else REPEATS)]
        env = os.environ | {"PYTHONPATH": str(source)}
        return dict(json.loads(subprocess.run(argv, env=env, stdout=subprocess.PIPE, check=True).stdout))


@functools.cache
def _trials() -> dict[tuple[str, int, str], futures.Future[dict[str, float]]]:
    """Run all trials side by side, so that they meet the same speed of a shared machine."""
    cases = [(play, *each) for play, size in SIZES.items() for each in ((size, RELEASE), (size, ""), (size // 10, ""))]
    with futures.ThreadPoolExecutor(len(cases)) as pool:
        return {case: pool.submit(_trial, *case) for case in cases}


def _costs(play: str, size: int, release: str = "") -> dict[str, float]:
    return _trials()[play, size, release].result()


def _is_answered(port: int, path: str, body: str | None = None) -> bool:
    try:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S)) as connection:
            connection.request("POST" if body else "GET", path, body)
            return connection.getresponse().status == http.HTTPStatus.OK
    except OSError:
        return False


def _call(port: int, stop: threading.Event) -> list[float]:
    """Return how long each review of a pod took; infinity if it failed."""
    pod, times = live.on_plugin(live.pod("new", gated=False), 1), []
    request = {"uid": "1", "operation": "CREATE", "namespace": "default", "object": pod}
    request |= {"kind": {"version": "v1", "kind": "Pod"}, "resource": {"version": "v1", "resource": "pods"}}
    review = json.dumps({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": request})
    while not stop.wait(CALL_S):
        began = time.monotonic()
        times.append(time.monotonic() - began if _is_answered(port, webhook.PATH, review) else float("inf"))
    return times


async def _until(holds: Callable[[], object]) -> None:
    async with asyncio.timeout(PATIENCE_S):
        while not holds():
            await asyncio.sleep(1.0)


async def _submit_both(site: backlog_trials.Backlog, pods: int, jobs: int) -> None:
    site.add_job("sweep", pods)
    await _until(lambda: len(site.bound()) == site.gpus)
    for first in range(0, jobs, backlog_trials.BATCH):
        site.add_jobs(min(backlog_trials.BATCH, jobs - first))
        await _until(lambda: len(site.of(mock_clusters.RECORDS)) == len(site.of("jobs.batch")))
    site.label(f"sweep-{pods - 1}")
    site.add_tenant("other")
    site.set_phase("sweep-0", "Succeeded")
    await _until(lambda: len(site.bound()) == site.gpus and site.of("tenants.muster.dev")[0].get("status"))


async def webhook_times(pods: int, jobs: int) -> list[float]:
    """Call the webhook of a scheduler's own process, in real time, while both backlogs and their events arrive."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    async with backlog_trials.cluster() as site:
        options = {"kubeconfig": site.home.kubeconfig, "host": "127.0.0.1", "port": port} | site.settings
        flags = (f"--{name.replace('_', '-')}={value}" for name, value in options.items())
        program, stop = Path(sys.executable).with_name("muster-scheduler"), threading.Event()
        scheduler = await asyncio.create_subprocess_exec(program, "run", *flags, stdout=sys.stderr)
        try:
            await _until(lambda: scheduler.returncode is not None or _is_answered(port, "/readyz"))
            assert scheduler.returncode is None, "the scheduler has not started"
            calls = asyncio.get_running_loop().run_in_executor(None, _call, port, stop)
            await _submit_both(site, pods, jobs)
        finally:
            stop.set()
            await asyncio.sleep(TIMEOUT_S)
            with contextlib.suppress(ProcessLookupError):
                scheduler.kill()
            await scheduler.wait()
        return await calls


def _against_release(event: str, play: str) -> tuple[float, str]:
    now, before = _costs(play, SIZES[play])[event], _costs(play, SIZES[play], RELEASE)[event]
    return now / before, f"{now:.1f} ms; {before:.1f} ms in 0.4.0"


def _growth(event: str, play: str) -> tuple[float, str]:
    large, small = _costs(play, SIZES[play])[event], _costs(play, SIZES[play] // 10)[event]
    return large / small, f"{large:.1f} ms; {small:.1f} ms with a tenth"


def _timeouts() -> tuple[float, str]:
    times = asyncio.run(webhook_times(SIZES["sweep"], SIZES["jobs"]))
    return sum(each >= TIMEOUT_S for each in times), f"the longest of {len(times)} took {max(times):.2f} s"


def measurements() -> Iterator[tuple[str, figure.Measurement]]:
    for name, measure in (("ten times the backlog", _growth), ("against 0.4.0", _against_release)):
        for event, play in EVENTS.items():
            yield f"{event}, {name}", functools.partial(measure, event, play)
    yield "webhook calls that time out", _timeouts
