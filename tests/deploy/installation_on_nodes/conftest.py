"""One cluster for the tests of this folder: two nodes with stand-in GPUs, and a registry with today's images."""

import asyncio
import sys
import time
from collections.abc import Iterator
from concurrent import futures
from dataclasses import dataclass, field
from importlib import metadata

import pytest

from scheduler.common.apiserver import client
from tests.deploy.chart.releases import SPACE
from tests.deploy.installation_on_nodes import hardware, images, manuals, registries
from tests.testbed import build, clusters, fixtures
from tests.testbed.fleet import create, presets
from tests.testbed.parts import kwok

PROGRAMS = "muster-scheduler", "muster-dra-driver"
TAGS = metadata.version("muster-scheduler"), "next"
"""All name the same images: an upgrade changes the tag."""
FLEET = presets.read("hgx-h100=16")


@dataclass(frozen=True, slots=True)
class Site:
    """A cluster into which Muster can be installed from a registry.

    Attributes
    ----------
    installing : list of str
        The guide's commands that are left: the first has built the images.
    outside : Executor
        Whose programs are in the machine's network, where a package index answers.
    seconds : dict of str to float
        How long each command took.
    """

    home: clusters.Cluster
    registry: str
    installing: list[str]
    outside: futures.Executor
    seconds: dict[str, float] = field(default_factory=dict)


def say(words: str) -> None:
    print(words, file=sys.stderr, flush=True)


@pytest.fixture(scope="package")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """Build and push the images as the installation guide says, then start the cluster: it has no way to the package index."""
    images.require()
    fixtures.require(real_nodes=True)
    registry = registries.Registry(tmp_path_factory.mktemp("registry"))
    commands = [manuals.filled(command, {"REGISTRY": registry.name}) for command in guide()]
    with build.alone(images.folder() / "store", say), registry.serving(), images.with_sources():
        variables = images.environment(say, registry.name)
        began = time.monotonic()
        manuals.run(commands[0], **variables)
        seconds = {commands[0]: time.monotonic() - began}
    for program in PROGRAMS:
        for tag in TAGS[1:]:
            registry.tag(program, TAGS[0], tag)
    with futures.ThreadPoolExecutor(1) as outside:
        outside.submit(int).result()  # its thread is there before the cluster, and stays in the network where it began
        with (
            clusters.Cluster(clusters.Options(real_nodes=2, own_network=True), report=say).start() as home,
            registry.serving(),
        ):
            hardware.install(home)
            images.name_pause(home)
            yield Site(home, registry.name, commands[1:], outside, seconds)


def guide() -> list[str]:
    """Return the commands of the installation guide from nothing to a look at the first gang on exact devices."""
    return manuals.commands("docs/guides/install.md", "Exact devices with Muster's driver")


@pytest.fixture(scope="package")
def fleet(site: Site) -> presets.Fleet:
    """Simulated nodes beside the real ones, on which the pods of Jobs run until they are deleted."""
    hardware.keep_programs_real(site.home, SPACE)
    kwok.start(site.home, without=("pod-complete",))

    async def furnish() -> None:
        async with await client.Client.connect(site.home.kubeconfig) as api:
            await create.create(api, FLEET, site.home.kubernetes.minor)

    asyncio.run(furnish())
    return FLEET
