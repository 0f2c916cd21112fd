"""From the last release, installed as its own manual says, to the chart of today and back.

The commands are those of the upgrade guides. Gangs run meanwhile: some on real kubelets, where each driver takes over
the devices of the one before, the others on simulated nodes. Further gangs wait, and must start in their order. Their names
are not in that order, because a new leader lists them by name.

The stored data that is checked here are the plans, the driver's checkpoint and the learned run times. tests/released
reads each stored format.
"""

import asyncio
import contextlib
import json
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import psutil
import pytest

from scheduler.common.apiserver import client
from scheduler.core.model import names
from scheduler.programs.service.replica import webhook_secrets
from tests.deploy.chart.releases import SPACE, helm
from tests.deploy.installation_on_nodes import former_release, gangs, images, installations, manuals, waiting_gangs
from tests.deploy.installation_on_nodes.bystanders import listed
from tests.deploy.installation_on_nodes.conftest import PROGRAMS, TAGS, Site, say
from tests.live import allocations
from tests.support import live, transcripts
from tests.testbed import clusters
from tests.testbed.fleet import create, presets

pytestmark = [
    pytest.mark.testbed,
    pytest.mark.installation,
    pytest.mark.timeout(3600),
    pytest.mark.xdist_group("installation"),
]

GUIDE = "docs/guides/upgrade.md"
WITH_DRIVER, RECOMMENDED = "Exact devices with Muster's driver", "Gangs on the device plugin"
"""The sections of the release's installation guide."""
NEW = TAGS[1]
ON_REAL, ELSEWHERE = 4, 46
PLUGIN = "plugin"
REAL = {"muster.dev/testbed": "real"}
RUN_TIMES = "configmap", "muster-run-times", "-n", SPACE
LEARNED = {"kind": {"tenant": "red", "size": 16, "template": "Job/nightly"}, "seconds": [600, 900, 7200]}
"""Run times as the release stores them. They are another tenant's, so they do not affect the queue."""


def fetch(site: Site, folder: Path, registry: str) -> None:
    """Write the files of the release into a folder, and give the nodes its images as if they came from a registry."""
    if missing := former_release.lacking(former_release.COMMIT):
        pytest.skip(missing)
    former_release.unpack(former_release.COMMIT, folder)
    with images.with_sources():
        archive = site.outside.submit(former_release.archive, folder, say).result()
    images.load(site.home, archive, tuple(f"{registry}/{name}:{former_release.VERSION}" for name in PROGRAMS))


def apply_manifests(home: clusters.Cluster, release: Path) -> None:
    """Follow the release's own reference, with certificates that are not cert-manager's."""

    def blocks(title: str) -> list[str]:
        return manuals.blocks(str(release / "docs/reference/installation.md"), title, "sh")

    steps = [*blocks("The driver"), *blocks("Certificates")[1:], blocks("The scheduler")[0], *blocks("The webhook")]
    steps += ["kubectl -n muster-system rollout status daemonset muster-dra-driver", blocks("Device ownership")[0]]
    manuals.run(manuals.filled("\n".join(steps), {"NODE": " ".join(home.nodes)}), home, release)


def install_chart(site: Site, release: Path, title: str) -> str:
    """Install the release as a section of its guide says, and return the command that submits the first gang."""
    fetch(site, release, site.registry)
    _, install, first_gang, _ = manuals.commands(str(release / "docs/guides/install.md"), title)
    manuals.run(manuals.filled(install, {"REGISTRY": site.registry}), site.home, release)
    return first_gang


@pytest.fixture
def with_chart(site: Site, fleet: presets.Fleet, tmp_path: Path) -> Iterator[waiting_gangs.Queue]:
    """The release with its driver, installed by its own manual, with running and waiting gangs."""
    home, began = site.home, time.monotonic()
    try:
        manuals.run(install_chart(site, tmp_path, WITH_DRIVER), home, tmp_path)
        stays, ends = (gangs.job(name, selector=REAL) for name in ("stays", "ends"))
        stays["spec"]["template"]["spec"]["restartPolicy"] = "OnFailure"
        gangs.start(home, live.template("one", 1), stays, ends)
        gangs.until(
            "three gangs run", lambda: all(gangs.running(home, name) for name in ("first-gang", "stays", "ends"))
        )
        queue = waiting_gangs.Queue.on_a_free_node(home, fleet)
        queue.join("walnut", "spruce", "alder")
        say(f"{time.monotonic() - began:6.1f} s  until the release runs its gangs")
        yield queue
    finally:
        installations.remove_muster(home)


@pytest.fixture
def with_manifests(site: Site, fleet: presets.Fleet, tmp_path: Path) -> waiting_gangs.Queue:
    """The release without Helm, with 50 running gangs beside those of the queue."""
    home, began = site.home, time.monotonic()
    fetch(site, tmp_path, "docker.io/library")
    apply_manifests(home, tmp_path)
    home.kubectl("apply", "-f", str(manuals.ROOT / "deploy/scheduler/examples/namespace.yaml"))
    queue = waiting_gangs.Queue.on_a_free_node(home, fleet)
    simulated = {"muster.dev/simulated": fleet.name}
    wanted = [gangs.job(f"real{number}", selector=REAL) for number in range(ON_REAL)]
    wanted += [gangs.job(f"sim{number}", selector=simulated) for number in range(ELSEWHERE)]
    gangs.start(home, live.template("one", 1), live.template("nine", 9), *wanted)
    pods = gangs.PODS * (len(wanted) + 1)
    gangs.until("all gangs run", lambda: len(running(home)) == pods)
    assert len(gangs.lives(home)) == len(gangs.devices(home)) == pods
    queue.join("walnut", "spruce", "alder")
    say(f"{time.monotonic() - began:6.1f} s  until the release runs its gangs")
    return queue


@contextlib.asynccontextmanager
async def unharmed(home: clusters.Cluster, name: str) -> AsyncIterator[None]:
    """Replace Muster, and see that each gang goes on, and that no device has two owners at any moment."""
    views = gangs.lives, gangs.devices, planned
    before, began = [view(home) for view in views], time.monotonic()
    async with await client.Client.connect(home.kubeconfig) as api, allocations.Allocations.watching(api) as story:
        yield
        say(f"{time.monotonic() - began:6.1f} s  {name}")
    assert list(story.faults()) == []
    for view, earlier in zip(views, before, strict=True):
        assert earlier and earlier.items() <= view(home).items()


async def follow(site: Site, title: str, tag: str, folder: Path = manuals.ROOT) -> None:
    """Run the commands of a section of the guide, except the build, until only the images of a tag run."""
    commands = [line for line in manuals.commands(GUIDE, title) if not line.startswith("deploy/images.sh")]
    script = manuals.filled("\n".join(commands), {"REGISTRY": site.registry, "TAG": tag})
    said = await asyncio.to_thread(manuals.run, script.replace("deploy/chart", installations.CHART), site.home, folder)
    for shown in manuals.blocks(GUIDE, title, "text"):
        assert transcripts.missing(shown.splitlines(), said) == [], said
    await asyncio.to_thread(gangs.until, f"only {tag} runs", lambda: gangs.tags(site.home) == {tag})


def replace_gang(home: clusters.Cluster, ending: str, starting: str) -> None:
    """See that a driver releases what the one before it has prepared, and prepares devices itself."""
    home.kubectl("-n", gangs.TEAM, "delete", "job", ending, "--wait=false")
    gangs.start(home, gangs.job(starting, selector=REAL))
    gangs.until(
        f"{starting} runs for {ending}", lambda: gangs.running(home, starting) and not gangs.phases(home, ending)
    )


def restart_container(home: clusters.Cluster, prefix: str) -> Path:
    """Kill the container of a pod whose claim another release has prepared; return the libcuda of its replacement."""

    def process() -> psutil.Process | None:
        (identity,) = (life[1] for name, life in gangs.lives(home).items() if name.startswith(prefix))
        for each in (each for node in home.nodes.values() for each in node.processes("pod")):
            with contextlib.suppress(OSError):  # it has just ended
                if identity.partition("://")[2] in Path(f"/proc/{each.pid}/cgroup").read_text():
                    return each
        return None

    first = gangs.until("the container runs", process)
    given = first.environ()["MUSTER_DEVICES_GPUS"]
    first.kill()
    second = gangs.until("the container runs again", lambda: (now := process()) != first and now)
    assert second.environ()["MUSTER_DEVICES_GPUS"] == given
    return Path("/proc", str(second.pid), "root", "usr/lib/x86_64-linux-gnu/libcuda.so.1")


@pytest.mark.proof
async def test_gangs_outlive_helm_upgrade_and_rollback(with_chart: waiting_gangs.Queue, site: Site) -> None:
    home, queue = site.home, with_chart
    home.kubectl("patch", *RUN_TIMES, "--type=merge", "-p", json.dumps({"data": {"runs.json": json.dumps([LEARNED])}}))
    async with unharmed(home, "helm upgrade, while a gang comes"):
        upgrade = asyncio.create_task(follow(site, "Upgrade a Helm release", NEW))
        await asyncio.to_thread(gangs.until, "the upgrade has begun", lambda: upgrade.done() or NEW in gangs.tags(home))
        gangs.start(home, gangs.job("newcomer", selector=REAL))
        await upgrade
        await asyncio.to_thread(gangs.until, "the newcomer runs", lambda: gangs.running(home, "newcomer"))
    gangs.until("the webhooks have secrets", lambda: all(map(webhook_secrets.SUFFIX.search, webhook_paths(home))))
    runs = json.loads(json.loads(home.kubectl("get", *RUN_TIMES, "-o", "json"))["data"]["runs.json"])
    assert LEARNED["seconds"] in [each["seconds"] for each in runs]
    queue.join("birch")  # the former release will read a place that today's has written
    queue.advance()
    replace_gang(home, "ends", "upgraded")
    assert restart_container(home, "stays-0").is_symlink(), "the hook of today's image has made the link"

    async with unharmed(home, "helm rollback"):
        await follow(site, "Roll back", former_release.VERSION)
    assert not any(map(webhook_secrets.SUFFIX.search, webhook_paths(home))), "the release would answer with 404"
    replace_gang(home, "upgraded", "back")  # first: a gang whose write fails while Muster settles is overtaken
    queue.advance()
    queue.advance()
    assert restart_container(home, "stays-1").exists()


@pytest.fixture
async def plugin_nodes(site: Site, fleet: presets.Fleet) -> AsyncIterator[None]:
    """Three simulated nodes of eight GPUs with a device plugin. Afterwards they are removed, and so is Muster."""
    home, nodes = site.home, presets.Fleet(PLUGIN, presets.blocks(1, 1, "hgx-h100", 3), presets.DEVICE_PLUGIN)
    async with await client.Client.connect(home.kubeconfig) as api:
        await create.create(api, nodes, home.kubernetes.minor)
    yield
    installations.remove_muster(home)
    home.kubectl("delete", "nodes", *(member.name for member in nodes.members()))


def plugin_job(name: str, tenant: str, pods: int, gpus: int, memory: str = "1Gi") -> dict:
    job = gangs.job(name, "", {"muster.dev/simulated": PLUGIN})
    job["spec"] |= {"parallelism": pods, "completions": pods}
    template = job["spec"]["template"]
    template["metadata"]["labels"] = {names.TENANT: tenant}
    template["spec"]["containers"][0]["resources"] = {"limits": {"nvidia.com/gpu": gpus, "memory": memory}}
    return job


def tenant(name: str, nominal: int) -> dict:
    spec = {"namespaces": [gangs.TEAM], "quotas": [{"nominal": nominal}]}
    return {"apiVersion": names.API_VERSION, "kind": "Tenant", "metadata": {"name": name}, "spec": spec}


@pytest.mark.usefixtures("plugin_nodes")
@pytest.mark.parametrize("title", [WITH_DRIVER, RECOMMENDED], ids=["plain", "recommended"])
async def test_after_the_upgrade_an_owner_evicts_the_borrower_and_no_job_within_its_quota(
    site: Site, tmp_path: Path, title: str
) -> None:
    """The job `hog` fills the memory of two nodes with two GPUs. Its team's quota is what the release counts for it."""
    home = site.home
    install_chart(site, tmp_path, title)
    home.kubectl("apply", "-f", str(tmp_path / "deploy/scheduler/examples/namespace.yaml"))
    gangs.start(home, tenant("early", 16), tenant("late", 16), plugin_job("hog", "early", 2, 1, "1900Gi"))
    gangs.until("the hog runs", lambda: gangs.running(home, "hog"))
    gangs.start(home, plugin_job("borrower", "early", 1, 8))
    gangs.until("the borrower runs", lambda: gangs.phases(home, "borrower") == ["Running"])
    before = gangs.lives(home)

    await follow(site, "Upgrade a Helm release", NEW)
    assert gangs.lives(home) == before
    gangs.start(home, plugin_job("owner", "late", 1, 8, "512Gi"))
    gangs.until("the owner has the borrower's node", lambda: gangs.phases(home, "owner") == ["Running"])
    gangs.start(home, plugin_job("second", "late", 1, 8, "512Gi"))
    phase = "-n", gangs.TEAM, "get", "gangplacement", "job-second", "--ignore-not-found", "-o=jsonpath={.status.phase}"
    gangs.until("the owner's second job waits", lambda: home.kubectl(*phase) == "Waiting")
    assert {name for name, life in gangs.lives(home).items() if before.get(name) == life} == {
        name for name in before if name.startswith("hog-")
    }
    assert not any(pod["metadata"].get("deletionTimestamp") for name, pod in gangs.pods(home).items() if "hog" in name)


async def test_fifty_gangs_outlive_every_change_of_muster(
    with_manifests: waiting_gangs.Queue, site: Site, tmp_path: Path
) -> None:
    """The commands run in the folder of the release, which has its manifests and its CA."""
    home, queue = site.home, with_manifests
    async with unharmed(home, "from the manifests to the chart"):
        await follow(site, "Move from the manifests to the chart", NEW, tmp_path)
    queue.join("birch")
    queue.advance()
    replace_gang(home, "real0", "upgraded")

    async with unharmed(home, "back to the manifests"):
        await follow(site, "Roll back to the manifests", former_release.VERSION, tmp_path)
        home.kubectl("-n", SPACE, "rollout", "status", "daemonset", "muster-dra-driver")
    replace_gang(home, "upgraded", "back")
    queue.check()

    async with unharmed(home, "to the chart again"):
        await follow(site, "Move from the manifests to the chart", NEW, tmp_path)
    queue.advance()
    queue.advance()

    # Pods that no node can take wait for Muster, and nothing waits for it afterwards.
    gangs.start(home, gangs.job("waiting", "nine", selector=REAL))
    gangs.until("it waits", lambda: any(name.startswith("waiting-") for name in gated(home)))
    async with unharmed(home, "uninstallation"):
        await asyncio.to_thread(helm, home, "uninstall", "muster", "--wait", *installations.TIMEOUT)
    assert not gated(home)
    gangs.start(home, gangs.job("afterwards", claim=""))
    gangs.until("pods start without Muster", lambda: gangs.running(home, "afterwards"))


def planned(home: clusters.Cluster) -> dict[str, tuple[str, str]]:
    """Return the GangPlacement and the node of each pod that a plan names, by the pod's UID."""
    return {
        pod["uid"]: (record["metadata"]["name"], pod["node"])
        for record in listed(home, "gangplacements", "-n", gangs.TEAM)
        for pod in record["spec"].get("plan", {}).get("pods", ())
    }


def webhook_paths(home: clusters.Cluster) -> list[str]:
    paths = "-o=jsonpath={.webhooks[*].clientConfig.service.path}"
    return home.kubectl("get", "mutatingwebhookconfiguration", "muster-scheduler", paths).split()


def gated(home: clusters.Cluster) -> list[str]:
    return [name for name, pod in gangs.pods(home).items() if pod["spec"].get("schedulingGates")]


def running(home: clusters.Cluster) -> list[str]:
    return [name for name, pod in gangs.pods(home).items() if pod["status"].get("phase") == "Running"]
