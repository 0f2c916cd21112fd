"""The testbed for pytest: clusters that tests share, a namespace for each test, and the story of a failure.

``tests/conftest.py`` takes these fixtures and hooks over. A cluster is started by the first test that asks for it and lives
as long as the session. In a run with several workers all tests of a cluster are on one worker, and it ends after the last.

Every run of pytest loads this module, so each fixture imports what it needs.
"""

import json
import os
import uuid
from collections.abc import AsyncIterator, Generator, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from tests.testbed import versions
from tests.testbed.machine import cgroups, process

if TYPE_CHECKING:
    from scheduler.common.apiserver import client
    from tests.testbed import clusters
    from tests.testbed.assumptions import world

REQUIRED = bool(os.environ.get("MUSTER_TESTBED_REQUIRED"))  # .ci/run sets it: a part that is missing is a failure there
CLUSTERS = ("control_plane", "controlled", "floor_nodes", "real_session", "cluster_session")
"""The fixtures that start a cluster."""
SITES = ("live_site", "real_site", "nvidia_site", "set_up_cluster")
"""Those of ``tests/live``, which start one with Muster."""
AUDITED = "system:serviceaccount:muster-system:muster-dra-driver"  # whose requests the server of real nodes writes down
LOG_LINES, LOG_WIDTH = 12, 400
NEWEST_ONLY = pytest.mark.parametrize("control_plane", [versions.NEWEST], indirect=True)
"""The mark of a test that needs `control_plane` in one version only."""


def require(real_nodes: bool) -> None:
    """Skip where this machine lacks a part, with the remedy as reason; where the testbed is required, fail."""
    from tests.testbed.machine import doctor

    if lacking := doctor.lacking(real_nodes):
        reason = "; ".join(f"{check.what}: {check.remedy}" for check in lacking)
        missing(f"no testbed here: {reason}")


def missing(reason: str) -> None:
    """Skip a test that lacks a prerequisite, or fail it where the testbed is required."""
    (pytest.fail if REQUIRED else pytest.skip)(reason)


@pytest.fixture(scope="session")
def kubernetes_version() -> str:
    """The version of the session's clusters; ``MUSTER_KUBERNETES=1.34`` runs the same tests on the floor."""
    return versions.kubernetes(os.environ.get("MUSTER_KUBERNETES", "")).version


@pytest.fixture(scope="session")
def cluster_session(kubernetes_version: str) -> Iterator[clusters.Cluster]:
    yield from started(kubernetes_version)


@pytest.fixture(scope="session")
def real_session(kubernetes_version: str) -> Iterator[clusters.Cluster]:
    yield from started(kubernetes_version, real_nodes=2, audited=AUDITED)


@pytest.fixture
def cluster(cluster_session: clusters.Cluster) -> clusters.Cluster:
    """A control plane without nodes, shared by the session."""
    return _alive(cluster_session)


@pytest.fixture
def real_nodes(real_session: clusters.Cluster) -> clusters.Cluster:
    """A control plane with two real nodes, ``real-0`` and ``real-1``, shared by the session."""
    return _alive(real_session)


@pytest.fixture(scope="session", params=versions.ASSUMED)
def control_plane(request: pytest.FixtureRequest) -> Iterator[clusters.Cluster]:
    """A control plane of each version. Each module must leave it without nodes, devices, webhooks and Helm releases."""
    yield from started(request.param)


@pytest.fixture(scope="module")
def simulated(control_plane: clusters.Cluster) -> Iterator[clusters.Cluster]:
    """`control_plane` with kwok. The nodes and devices that a module creates are removed after it."""
    from tests.testbed.parts import kwok

    kwok.start(control_plane)
    yield control_plane
    control_plane.remove_simulated_nodes()


@pytest.fixture(scope="module")
def assumed(simulated: clusters.Cluster) -> clusters.Cluster:
    """`control_plane` with three simulated nodes of eight devices."""
    from tests.testbed.assumptions import world

    world.add_nodes(simulated)
    return simulated


@pytest.fixture
async def here(assumed: clusters.Cluster) -> AsyncIterator[world.World]:
    """A namespace of one test in `assumed`, with a client."""
    from scheduler.common.apiserver import client
    from tests.testbed.assumptions import world

    async with await client.Client.connect(assumed.kubeconfig) as api, world.World.open(assumed, api) as opened:
        yield opened


@pytest.fixture(scope="session")
def controlled(kubernetes_version: str) -> Iterator[clusters.Cluster]:
    """A control plane with the controllers of JobSet, LeaderWorkerSet and Kueue. Muster does not run on it."""
    from tests.testbed.controllers import jobset, kueue, lws

    frameworks = ("batch/job", "jobset.x-k8s.io/jobset", "leaderworkerset.x-k8s.io/leaderworkerset", "pod")
    for home in started(kubernetes_version):
        jobset.start(home)
        lws.start(home)
        kueue.start(home, frameworks=frameworks)
        yield home


@dataclass(frozen=True, slots=True)
class Space:
    """A namespace of one test in one cluster."""

    name: str
    cluster: clusters.Cluster

    def kubectl(self, *args: str, stdin: str | None = None, check: bool = True) -> str:
        return self.cluster.kubectl("-n", self.name, *args, stdin=stdin, check=check)


@pytest.fixture
def space(request: pytest.FixtureRequest) -> Iterator[Space]:
    """A namespace in the cluster that the test uses, with its default service account made; removed afterwards."""
    name = next((name for name in ("real_nodes", "simulated", "cluster") if name in request.fixturenames), "cluster")
    home: clusters.Cluster = request.getfixturevalue(name)
    made = Space(f"t-{uuid.uuid4().hex[:8]}", home)
    home.kubectl("create", "namespace", made.name)
    for _ in process.until(20):  # a pod made before its service account is refused
        if "default" in made.kubectl("get", "serviceaccounts", "-o", "name", check=False):
            break
    else:
        pytest.fail(f"namespace {made.name} has no default service account after 20 s")
    yield made
    home.kubectl("delete", "namespace", made.name, "--wait=false")


def started(version: str, real_nodes: int = 0, audited: str = "") -> Iterator[clusters.Cluster]:
    """Yield a new cluster once, then stop it and check that it has left nothing on the machine."""
    from tests.testbed import clusters

    require(bool(real_nodes))
    with clusters.Cluster(clusters.Options(version, real_nodes, audited=audited)).start() as home:
        yield home
    assert not left_behind(home), f"the testbed left {left_behind(home)}"


def _alive(home: clusters.Cluster) -> clusters.Cluster:
    for part in home.parts.dead():
        pytest.fail(f"{part.name} ended with code {part.popen.returncode} before this test:\n{part.tail()}")
    return home


def left_behind(home: clusters.Cluster) -> list[str]:
    """Return what a closed cluster did not take away: processes, mounts, cgroups, its folder."""
    mark = str(home.folder)
    left = [f"process {pid}: {line[:200]}" for pid, line in command_lines() if mark in line]
    left += [f"mount {line.split()[1]}" for line in Path("/proc/mounts").read_text().splitlines() if mark in line]
    for top in cgroups.hierarchies() if home.nodes else []:
        left += [f"cgroup {top / node.cgroup}" for node in home.nodes.values() if (top / node.cgroup).exists()]
    return left + ([f"folder {mark}"] if home.own_folder and home.folder.exists() else [])


def command_lines() -> Iterator[tuple[int, str]]:
    """Yield the command line of each process but of sweepers, which end within moments of us."""
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            try:
                line = (entry / "cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace")
            except OSError:
                continue
            if "tests.testbed.machine.sweep" not in line:
                yield int(entry.name), line


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark what needs a cluster, so that `make test` leaves it out, and keep the tests of one cluster on one worker."""
    for item in items:
        requested = getattr(item, "fixturenames", ())
        used = [name for name in CLUSTERS if name in requested]
        if not used and "space" in requested:
            used = ["cluster_session"]  # where `space` makes its namespace if the test names no cluster
        if used:
            item.add_marker(pytest.mark.testbed)
            item.add_marker(pytest.mark.slow)
            item.add_marker(pytest.mark.xdist_group("-".join([used[0], *_parameters(item, used[0])])))
        asked = {each for name in ("kubernetes_version", *used) for each in _parameters(item, name)}
        if "floor_nodes" in used or asked - {versions.NEWEST}:  # CI builds only the newest Kubernetes
            item.own_markers[:] = [mark for mark in item.own_markers if mark.name not in ("proof", "regression")]


def _parameters(item: pytest.Item, fixture: str) -> list[str]:
    call = getattr(item, "callspec", None)
    return [str(call.params[fixture])] if call and fixture in call.params else []


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item, nextitem: pytest.Item | None) -> Generator[None]:
    """End the cluster of a group after its last test: an idle control plane takes processor time from all later tests."""
    yield
    grouped = item.config.getoption("loadgroup", False) and isinstance(item, pytest.Function)
    if grouped and nextitem is not None and _groups(item) != _groups(nextitem):
        known = item.session._fixturemanager._arg2node2fixturedefs  # pytest has no scope of its own for a group
        by_node = (known.get(name, {}) for name in (*CLUSTERS, *SITES))
        for definition in (each for own in by_node for defined in own.values() for each in defined):
            definition.finish(item._request)  # type: ignore[arg-type]  # it is named in errors only


def _groups(item: pytest.Item) -> set[object]:
    return {mark.args[0] for mark in item.iter_markers("xdist_group")}


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Attach the end of each part's log and the last Events to a test that failed in a cluster."""
    report = yield
    if report.failed:
        from tests.testbed import clusters

        for value in getattr(item, "funcargs", {}).values():
            if isinstance(value, clusters.Cluster):
                report.sections += story(value)
    return report


def story(home: clusters.Cluster) -> list[tuple[str, str]]:
    """Return titles and texts: the last Events, then the end of each part's log."""
    sections = [("last Events", last_events(home))]
    sections += [(f"log of {name}", _end(part.log)) for name, part in home.parts.parts.items()]
    for name, node in home.nodes.items():
        sections += [(f"log of {path.stem} on {name}", _end(path)) for path in sorted(node.logs.glob("*.log"))]
    return sections


def _end(log: Path) -> str:
    return "\n".join(line[:LOG_WIDTH] for line in process.tail(log, LOG_LINES).splitlines())


def last_events(home: clusters.Cluster, count: int = 25) -> str:
    try:
        text = home.kubectl("get", "events", "-A", "-o", "json", "--sort-by=.metadata.creationTimestamp")
    except (process.Failed, OSError) as error:
        return f"cannot be read: {error}"
    lines = []
    for item in json.loads(text)["items"][-count:]:
        where = item["involvedObject"]
        lines.append(
            f"{item['metadata']['creationTimestamp']} {where['kind']}/{where.get('name')}: "
            f"{item.get('reason')}: {item.get('message')}"
        )
    return "\n".join(lines)


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[client.Client]:
    """A client of an embedded API server with Muster's namespace, for tests that need no more of a cluster."""
    from scheduler.common.apiserver import client
    from tests.testbed import embedded

    async with (
        embedded.Server() as server,
        await client.Client.connect(server.kubeconfig(tmp_path / "kubeconfig")) as api,
    ):
        await api.create("/api/v1/namespaces", {"metadata": {"name": "muster-system"}})
        yield api
