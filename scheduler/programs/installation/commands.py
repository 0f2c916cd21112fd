"""The commands ``doctor``, ``leave`` and ``manifests`` of ``muster-scheduler``."""

import dataclasses
import datetime
import json
import sys
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import click

from scheduler.common import lazy_imports

with lazy_imports.deferred():
    import asyncio

    from scheduler.common.apiserver import client
    from scheduler.programs.installation import connections, findings, manifests, observer_findings, removal

MARKS = {"ok": "ok  ", "warn": "warn", "fail": "FAIL"}
SUCCESSION_S = 20.0
"""How long to wait for a leader. A crashed leader is replaced after 15 s."""
EXTENDER_PORT = 9443
"""The extender's port on Muster's Service."""


_kubeconfig = click.option(
    "--kubeconfig",
    default="",
    help="Path to the kubeconfig file. If empty, the default kubeconfig or the pod's service account is used.",
)
_service = click.option("--service", default="muster-scheduler", show_default=True, help="Name of Muster's Service.")


def _asked(kubeconfig: str, question: Callable[[client.Client], Coroutine[Any, Any, None]]) -> None:
    """Connect to the API server, and run the coroutine function `question` with the client."""

    async def ask() -> None:
        async with await client.Client.connect(Path(kubeconfig) if kubeconfig else None) as api:
            await question(api)

    asyncio.run(ask())


@click.command()
@_kubeconfig
@click.option(
    "--namespace",
    envvar="MUSTER_NAMESPACE",
    default="muster-system",
    show_default=True,
    help="Namespace in which Muster is installed.",
)
@click.option(
    "--lease", default="muster-scheduler", show_default=True, help="Name of the Lease that is used for leader election."
)
@_service
@click.option(
    "--extender-certificates",
    "certificates",
    envvar="MUSTER_EXTENDER_CERTIFICATES",
    type=click.Path(file_okay=False, path_type=Path),
    help=(
        "Directory with the ca.crt, client.crt and client.key of kube-scheduler. Also tests its connection to the "
        "extender."
    ),
)
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
def doctor(kubeconfig: str, namespace: str, lease: str, service: str, certificates: Path | None, as_json: bool) -> None:
    """Check that Muster's components can reach each other.

    Also shows which driver serves each node. Exits with 1 if something is broken.
    """
    found: list[findings.Finding] = []

    def report(finding: findings.Finding) -> None:
        found.append(finding)
        if not as_json:
            remedy = f"; {finding.remedy}" if finding.remedy else ""
            click.echo(f"{MARKS[finding.verdict]}  {finding.subject:<11} {finding.observation}{remedy}")

    async def examine(api: client.Client) -> None:
        if observers := await observer_findings.observers(api, namespace, SUCCESSION_S):
            async for finding in observer_findings.examine(api, observers):
                report(finding)
            return
        installation = connections.Installation(api, namespace, service, lease, SUCCESSION_S)
        async for finding in connections.examine(installation, datetime.datetime.now(datetime.UTC)):
            report(finding)
        if certificates is not None:
            url = f"https://{service}.{namespace}.svc:{EXTENDER_PORT}"
            report(await connections.reach(connections.Extender(url, certificates)))

    _asked(kubeconfig, examine)
    if as_json:
        click.echo(json.dumps([dataclasses.asdict(finding) for finding in found], indent=1))
    if any(finding.verdict == "fail" for finding in found):
        sys.exit(1)


@click.command()
@_kubeconfig
@_service
@click.option(
    "--namespace",
    envvar="MUSTER_NAMESPACE",
    default="muster-system",
    show_default=True,
    help="Namespace of the scheduler's Deployment, which has the same name as the Service.",
)
@click.option(
    "--keep-ownership",
    envvar="MUSTER_KEEP_OWNERSHIP",
    is_flag=True,
    help="Do not delete the ownership rules; they are deleted with the other objects of the installation.",
)
@click.option(
    "--remove-driver",
    envvar="MUSTER_REMOVE_DRIVER",
    is_flag=True,
    help="Delete the driver's DaemonSet and its ResourceSlices first, so that no pending pod gets one of its devices.",
)
def leave(kubeconfig: str, service: str, **options: Any) -> None:
    """Prepare the cluster for uninstalling Muster.

    Stops the scheduler, and hands all pods, queues and devices back to Kubernetes. Running pods keep their devices.
    Pending pods are ungated and left to kube-scheduler.
    """

    async def go(api: client.Client) -> None:
        await removal.leave(api, service, click.echo, removal.Options(**options))

    _asked(kubeconfig, go)
    click.echo("nothing is waiting for Muster any more")


@click.command(name="manifests")
@click.argument("folder", type=click.Path(file_okay=False, path_type=Path))
def write_manifests(folder: Path) -> None:
    """Write the chart, manifests and examples into a new FOLDER."""
    try:
        manifests.write(folder)
    except manifests.NotEmpty as problem:
        raise click.ClickException(str(problem)) from problem
    click.echo(f"helm install muster {folder}/chart -n muster-system --create-namespace --set image.registry=REGISTRY")
