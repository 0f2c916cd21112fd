"""Follows docs/guides/multikueue.md with the real Kueue on three control planes. Each worker has two nodes."""

import contextlib
import os
import re
import subprocess
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass

import pytest
import yaml

from scheduler.common.apiserver import client
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.controller.messages import annotation_advice
from scheduler.core.model import names
from tests.live import queued_jobs, sites, teams, work
from tests.testbed import build, clusters, fixtures
from tests.testbed.controllers import jobset, kueue
from tests.testbed.fleet import presets

GUIDE = sites.ROOT / "docs/guides/multikueue.md"
SPACE, QUEUE = "ml", "shared"
FLEETS = {
    "worker-1": presets.Fleet("one", presets.blocks(1, 2, "hgx-h100", 1), presets.DEVICE_PLUGIN),
    "worker-2": presets.Fleet("two", presets.blocks(1, 1, "hgx-h100", 2), presets.DEVICE_PLUGIN),
}
"""Only the second has both nodes in one rack."""
MANAGER = {"resources": {}, "multiKueue": {"workerLostTimeout": "10s", "gcInterval": "5s"}}


@dataclass(frozen=True)
class Shell:
    """An administrator's shell, with a context for each cluster."""

    environment: dict[str, str]

    def run(self, script: str, stdin: str = "") -> str:
        argv = ["sh", "-ec", script]
        done = subprocess.run(
            argv,
            input=stdin,
            env=self.environment,
            cwd=sites.ROOT,
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )
        assert not done.returncode, done.stderr
        return done.stdout + done.stderr

    def follow(self, heading: str) -> str:
        """Run the commands of a section of the guide."""
        section = GUIDE.read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
        return self.run("".join(re.findall(r"```sh\n(.*?)```", section, re.DOTALL)))


def shell_for(homes: dict[str, clusters.Cluster]) -> Shell:
    folder = homes["manager"].folder / "shell"
    folder.mkdir()
    (folder / "kubectl").symlink_to(build.kubectl())
    for name, home in homes.items():
        (folder / name).write_text(re.sub(r"(?m): testbed$", f": {name}", home.kubeconfig.read_text()))
    contexts = os.pathsep.join(str(folder / name) for name in homes)
    return Shell({"PATH": f"{folder}{os.pathsep}{os.environ['PATH']}", "KUBECONFIG": contexts, "HOME": str(folder)})


@pytest.fixture(scope="module")
def installed(kubernetes_version: str) -> Iterator[tuple[Shell, dict[str, sites.Site]]]:
    """What the guide needs before it begins."""
    fixtures.require(real_nodes=False)
    with contextlib.ExitStack() as stack:
        made = {}
        for name in ("manager", *FLEETS):
            home = stack.enter_context(clusters.Cluster(clusters.Options(version=kubernetes_version)).start())
            made[name] = sites.of(home, FLEETS.get(name, presets.Fleet("none", ())))
            home.kubectl("create", "namespace", SPACE)
            jobset.start(home)
            kueue.start(home, settings={"resources": {}} if name in FLEETS else MANAGER)
            if name in FLEETS:
                home.kubectl("label", "namespace", SPACE, f"{names.MANAGED}=true")
                made[name].start(())
                home.kubectl("apply", "-f", str(sites.DEPLOY / "kueue.yaml"))
        yield shell_for({name: site.home for name, site in made.items()}), made


@dataclass(frozen=True)
class Clusters:
    shell: Shell
    manager: teams.Team
    one: teams.Team
    two: teams.Team

    def submit(self, item: JsonDict) -> str:
        return self.shell.run(f"kubectl --context manager apply -n {SPACE} -f -", yaml.safe_dump(item))

    async def runs_on(self, worker: teams.Team, name: str, within_s: float = teams.WAIT_S) -> list[JsonDict]:
        async def ask() -> list[JsonDict]:
            pods = await queued_jobs.running(worker, name)
            return pods if len(pods) == 2 else []

        return list(await worker.until(ask, within_s))

    async def finish(self, worker: teams.Team, name: str) -> None:
        """End a job's pods, and wait until the manager knows."""
        await queued_jobs.succeed(worker, await self.runs_on(worker, name))

        async def ask() -> bool:
            return "Finished" in queued_jobs.true((await queued_jobs.workloads(self.manager)).get(name))

        await self.manager.until(ask)

    async def finish_all(self, worker: teams.Team, left: set[str]) -> None:
        """End some jobs in the order in which they start."""

        async def started() -> list[str]:
            return [name for name in left if await queued_jobs.running(worker, name)]

        while left:
            [name] = await worker.until(started, 60)
            await self.finish(worker, name)
            left.remove(name)


@pytest.fixture
async def three(installed: tuple[Shell, dict[str, sites.Site]]) -> AsyncIterator[Clusters]:
    shell, made = installed
    async with contextlib.AsyncExitStack() as stack:
        apis = [
            await stack.enter_async_context(await client.Client.connect(each.home.kubeconfig)) for each in made.values()
        ]
        yield Clusters(shell, *(teams.Team(site, api, SPACE) for site, api in zip(made.values(), apis, strict=True)))


def cordon(worker: teams.Team, verb: str = "cordon") -> None:
    worker.kubectl(verb, min(each.name for each in worker.site.fleet.members()))


def job(name: str, notes: JsonDict | None = None, **metadata: JsonDict) -> JsonDict:
    return queued_jobs.job(name, QUEUE, queued_jobs.job_spec(2, 8, notes), **metadata)


async def copy_says(worker: teams.Team, name: str, text: str, has_quota: bool) -> None:
    async def ask() -> bool:
        found = (await queued_jobs.workloads(worker)).get(name, {})
        checks = str(found.get("status", {}).get("admissionChecks"))
        return text in checks and ("QuotaReserved" in queued_jobs.true(found)) == has_quota

    await worker.until(ask)


async def is_empty(worker: teams.Team) -> None:
    async def ask() -> bool:
        left = await worker.list(kueue.VERSION, "workloads"), await worker.list(names.API_VERSION, names.PLURAL)
        return not any(left) and not any(map(teams.alive, await worker.pods()))

    await worker.until(ask, 120)


async def test_jobs_go_where_they_can_start_and_a_lost_worker_strands_nothing(three: Clusters) -> None:
    one, two, shell = three.one, three.two, three.shell
    shell.follow("Connect the clusters")

    # A Job, and then a JobSet, go to the worker that has capacity.
    cordon(one)
    assert re.search(r"job-anywhere-\w+ +worker-2", shell.follow("Submit a job"))
    await three.runs_on(two, "anywhere")
    cordon(one, "uncordon")
    three.submit(work.jobset("set", {"workers": queued_jobs.job_spec(2, 8)}, queue=QUEUE))
    await three.runs_on(one, "set")

    # A waiting one starts on whichever gets capacity.
    for name, worker, holder in (("third", one, "set"), ("fourth", two, "anywhere")):
        three.submit(job(name))
        for each in (one, two):
            await copy_says(each, name, "waits in Muster's queue", has_quota=True)
        assert "lacks 16 GPUs" in shell.follow("Find out why a job waits")
        await three.finish(worker, holder)
        await three.runs_on(worker, name)

    # A required level counts, and the worker without such a rack keeps no quota for the job.
    await three.finish(one, "third")
    assert "Warning" not in three.submit(job("racked", work.IN_ONE_RACK))
    await copy_says(one, "racked", "rack", has_quota=False)
    await three.finish(two, "fourth")
    await three.finish(two, "racked")
    for key in annotation_advice.WHERE_IT_FITS:
        misplaced = yaml.safe_dump(job("misplaced", annotations={key: "2"}))
        assert key in shell.run(f"kubectl --context manager create --dry-run=server -n {SPACE} -f -", misplaced)

    # Both lack a node, and one gets it back.
    for each in (one, two):
        cordon(each)
    three.submit(job("hopeless"))
    for each in (one, two):
        await copy_says(each, "hopeless", "releases its quota", has_quota=False)
    cordon(one, "uncordon")
    await three.runs_on(one, "hopeless", 60)

    # A worker is lost with a running job and the copy of a waiting one.
    three.submit(job("waiting"))
    await copy_says(one, "waiting", "waits in Muster's queue", has_quota=True)
    one.site.home.parts.stop("kube-apiserver")
    cordon(two, "uncordon")
    await three.finish_all(two, {"waiting", "hopeless"})
    one.site.home.control.start_apiserver()
    for each in (two, one):
        await is_empty(each)
    shell.follow("Clean up")
