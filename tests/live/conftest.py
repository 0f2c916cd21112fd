"""One site for all end-to-end tests of a session, and a team's namespace for each.

All tests run on the newest version of Kubernetes; those marked `floor` also on the oldest that Muster supports, and with
``MUSTER_FLOOR=1`` (`make test-live`) all of them do. ``MUSTER_KUBERNETES=1.34`` runs all on that version alone.
"""

import os
from collections.abc import AsyncIterator, Generator, Iterator
from pathlib import Path

import pytest

from scheduler.common.apiserver import client
from scheduler.core.model.machine_models import catalog
from tests.driver.on_nodes import live
from tests.live import audit, sites, teams, work
from tests.testbed import clusters, fixtures, versions
from tests.testbed.fleet import presets
from tests.testbed.parts import nvidia_plugin

FOLDER = f"{Path(__file__).parent}/"
ONE = os.environ.get("MUSTER_KUBERNETES", "")
VERSIONS = [versions.kubernetes(ONE).version] if ONE else [versions.NEWEST, versions.FLOOR]
WHOLE = bool(ONE or os.environ.get("MUSTER_FLOOR"))
"""Whether all tests run on the floor too."""


@pytest.fixture(scope="session", params=VERSIONS)
def kubernetes_version(request: pytest.FixtureRequest) -> str:
    """The version of the clusters of a test."""
    return str(request.param)


@pytest.fixture(scope="session")
def live_site(kubernetes_version: str) -> Iterator[sites.Site]:
    """A control plane with simulated machines, the controllers of other projects, and Muster.

    At the end everything that Muster decided in all tests is decided again from its logs.
    """
    fixtures.require(real_nodes=False)
    with clusters.Cluster(clusters.Options(version=kubernetes_version)).start() as home:
        site = sites.of(home)
        site.start()
        yield site
        print(audit.replayed(site.audit))


@pytest.fixture
def site(live_site: sites.Site) -> sites.Site:
    for part in live_site.home.parts.dead():
        pytest.fail(f"{part.name} ended with code {part.popen.returncode} before this test:\n{part.tail()}")
    return live_site


@pytest.fixture
async def api(site: sites.Site) -> AsyncIterator[client.Client]:
    async with await client.Client.connect(site.home.kubeconfig) as connected:
        yield connected


@pytest.fixture
async def team(site: sites.Site, api: client.Client) -> AsyncIterator[teams.Team]:
    async with teams.Team.open(site, api) as opened:
        yield opened


@pytest.fixture(scope="session")
def set_up_cluster(kubernetes_version: str) -> Iterator[clusters.Cluster]:
    """A control plane for the modules that bring their own nodes and settings, with `sites.temporary`."""
    yield from fixtures.started(kubernetes_version)


type RealSite = tuple[sites.Site, dict[str, live.Driver]]
"""A site, and the driver of each of its real nodes."""


@pytest.fixture(scope="session")
def real_site(kubernetes_version: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealSite]:
    """Two real nodes, each with the driver above an HGX H100, Muster, and the controllers of JobSet and Kueue."""
    fixtures.require(real_nodes=True)
    with clusters.Cluster(clusters.Options(version=kubernetes_version, real_nodes=2)).start() as home:
        drivers = {}
        for name, node in home.nodes.items():
            drivers[name] = live.Driver(
                home, node, catalog.build_node_of_model("hgx-h100", name), tmp_path_factory.mktemp(name)
            )
            drivers[name].start()
            home.kubectl("label", "node", name, f"{work.RACK}=rack-a", "--overwrite")
        site = sites.of(home, presets.Fleet("none", ()))
        site.start(("jobset", "kueue"))
        yield site, drivers
        for driver in drivers.values():
            driver.close()


@pytest.fixture
async def real_team(real_site: RealSite) -> AsyncIterator[teams.Team]:
    site, _ = real_site
    async with await client.Client.connect(site.home.kubeconfig) as api, teams.Team.open(site, api) as opened:
        yield opened


type NvidiaSite = tuple[sites.Site, dict[str, nvidia_plugin.NvidiaPlugin]]


@pytest.fixture(scope="session")
def nvidia_site(kubernetes_version: str) -> Iterator[NvidiaSite]:
    """Muster, and two real HGX H100 nodes under NVIDIA's device plugin. The last GPU of ``real-1`` has MIG devices."""
    partitions = {"real-0": {}, "real-1": {7: ("3g.40gb", "1g.10gb", "1g.10gb", "1g.10gb")}}
    for home in fixtures.started(kubernetes_version, real_nodes=2):
        plugins = {}
        for name in home.nodes:
            plugins[name] = nvidia_plugin.NvidiaPlugin(
                home, catalog.build_node_of_model("hgx-h100", name), partitions[name]
            )
            plugins[name].label()
            plugins[name].start()
        site = sites.of(home, presets.Fleet("none", ()))
        site.start(())
        yield site, plugins
        print(audit.replayed(site.audit))


@pytest.fixture
async def nvidia_team(nvidia_site: NvidiaSite) -> AsyncIterator[teams.Team]:
    site, _ = nvidia_site
    async with await client.Client.connect(site.home.kubeconfig) as api, teams.Team.open(site, api) as opened:
        yield opened
        # After a forced deletion, the kubelet could reject the next test's pods for a lack of devices.
        opened.kubectl("delete", "jobs,pods", "--all")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Attach the logs and the last Events of the site to a test that failed."""
    report = yield
    if report.failed:
        for fixture in getattr(item, "funcargs", {}).values():
            if isinstance(fixture, sites.Site):
                report.sections += fixtures.story(fixture.home)
    return report


@pytest.hookimpl(tryfirst=True)  # before the groups are read by the distribution of tests over workers
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Mark the tests of this folder, keep those of one cluster on one worker, and leave out what the floor need not run."""
    left_out = [item for item in items if here(item) and version_of(item) == versions.FLOOR and not wanted(item)]
    if left_out:
        config.hook.pytest_deselected(items=left_out)
        items[:] = [item for item in items if item not in left_out]
    for item in items:
        if here(item) and item.path.name != "test_witness.py":
            used = getattr(item, "fixturenames", ())
            home = next((name for name in fixtures.SITES if name in used), item.path.stem)
            group = pytest.mark.xdist_group(f"live-{home}-{version_of(item)}")
            for mark in (pytest.mark.testbed, pytest.mark.slow, group):
                item.add_marker(mark)


def here(item: pytest.Item) -> bool:
    return str(item.path).startswith(FOLDER)


def version_of(item: pytest.Item) -> str:
    """Return the version on which a test runs, "" for one that does not say."""
    call = getattr(item, "callspec", None)
    return str(call.params.get("kubernetes_version", "")) if call else ""


def wanted(item: pytest.Item) -> bool:
    return WHOLE or item.get_closest_marker("floor") is not None
