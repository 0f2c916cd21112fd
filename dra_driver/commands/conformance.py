"""The command ``conformance``, which tests any vendor's DRA driver against the behaviour that kubelets rely on."""

import functools
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click

from scheduler.common import lazy_imports

with lazy_imports.deferred():
    import asyncio

    from dra_driver.conformance import behaviours, cdi_folders, claim_makers, plugin_clients, trials
    from scheduler.common.apiserver import client

MARKS = {"passed": "ok  ", "failed": "FAIL", "skipped": "skip"}
UP_S = 60.0
"""A restarted driver is there again by then."""


@click.command()
@click.option("--driver", required=True, help="Name of the driver, such as gpu.muster.dev.")
@click.option("--node", default="", help="Name of this node. By default, all ResourceSlices of the driver are used.")
@click.option(
    "--namespace",
    default="default",
    show_default=True,
    help="Namespace in which the test claims are created and deleted.",
)
@click.option("--class", "device_class", default="dra-conformance", help="DeviceClass that the test claims request.")
@click.option(
    "--kubeconfig",
    type=click.Path(path_type=Path),
    help="Path to the kubeconfig file. By default, the default kubeconfig or the pod's service account is used.",
)
@click.option(
    "--registry",
    type=click.Path(path_type=Path),
    default=Path("/var/lib/kubelet/plugins_registry"),
    show_default=True,
    help="Directory in which the kubelet looks for plugin registration sockets.",
)
@click.option(
    "--cdi",
    type=click.Path(path_type=Path),
    multiple=True,
    default=(Path("/var/run/cdi"), Path("/etc/cdi")),
    help="Directories with CDI files.",
)
@click.option(
    "--restart", default="", help="Shell command that restarts the driver. Without it, the restart tests are skipped."
)
@click.option("--junit", type=click.Path(path_type=Path), help="Also write the results to this file as JUnit XML.")
def command(junit: Path | None, **values: Any) -> None:
    """Test any DRA driver against the kubelet's contract. Run it as root, on a node without users.

    It creates claims for free devices and calls the driver as the kubelet does. Exits with 1 if a rule is broken.
    """
    try:
        results = asyncio.run(tried(Settings(**values)))
    except trials.STOPPING as error:
        raise click.ClickException(str(error) or type(error).__name__) from error
    if junit is not None:
        junit.write_bytes(trials.junit(values["driver"], results))
    failed = sum(trial.verdict == "failed" for trial in results)
    click.echo(f"{failed} of {len(results)} rules are broken" if failed else "no rule is broken")
    if failed:
        sys.exit(1)


@dataclass(frozen=True, slots=True)
class Settings:
    """The options of the command."""

    driver: str
    node: str
    namespace: str
    device_class: str
    kubeconfig: Path | None
    registry: Path
    cdi: tuple[Path, ...]
    restart: str


async def tried(settings: Settings) -> list[trials.Trial]:
    """Try all rules, and print each result when it is known."""
    results = []
    async with await client.Client.connect(settings.kubeconfig) as api:
        specs = await claim_makers.published(api, settings.driver, settings.node)
        devices = await claim_makers.free_devices(api, settings.driver, specs, 2)
        plugin = plugin_clients.PluginClient.connect(await plugin_clients.find(settings.registry, settings.driver))
        maker = claim_makers.ClaimMaker(api, settings.namespace, settings.driver, settings.device_class)
        folders = cdi_folders.CdiFolders(settings.cdi)
        bench = behaviours.Bench(settings.registry, plugin, maker, folders, devices, settings.node)
        if settings.restart:
            bench.restart = functools.partial(_restarted, settings, bench)
        await maker.begin()
        try:
            async for trial in trials.run(bench):
                results.append(trial)
                detail = f"\n      {trial.detail}" if trial.detail else ""
                click.echo(f"{MARKS[trial.verdict]}  {trial.rule}{detail}")
        finally:
            await maker.end()
            await bench.plugin.close()
    return results


async def _restarted(settings: Settings, bench: behaviours.Bench) -> None:
    """Restart the driver and reconnect to it."""
    child = await asyncio.create_subprocess_shell(settings.restart)
    if await child.wait():
        raise behaviours.NotTried(f"the command to restart the driver ended with {child.returncode}")
    await bench.plugin.close()
    end = time.monotonic() + UP_S
    while True:
        try:
            bench.plugin = plugin_clients.PluginClient.connect(
                await plugin_clients.find(settings.registry, settings.driver)
            )
            return
        except LookupError as problem:
            if time.monotonic() > end:
                raise behaviours.Broken(f"it did not register again within {UP_S:g} s: {problem}") from problem
            await asyncio.sleep(0.1)
