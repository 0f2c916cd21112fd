"""The commands that check and bypass an installation: `doctor` and `bypass`."""

from pathlib import Path
from typing import Any

import click

from scheduler.common import lazy_imports
from scheduler.kubectl.commands import calls

with lazy_imports.deferred():
    import asyncio

    from scheduler.kubectl import (
        tables,
    )


@click.command(cls=calls.ConnectedCommand)
@click.option(
    "--bundle",
    type=click.Path(dir_okay=False, path_type=Path),
    help=(
        "Also write a support bundle (.tar.gz) to this file, with findings, objects, logs and API responses, but no "
        "secrets."
    ),
)
@click.option("--driver", is_flag=True, help="In a cluster without Muster, also preview Muster's DRA driver.")
@calls.common
def doctor(bundle: Path | None, driver: bool, **values: Any) -> None:
    """Check the installation, and print a remedy for each problem.

    In a cluster without Muster, shows what the recommended installation would change. Changes nothing.

    Exits with 1 if something is broken, or if Muster can't be installed on the cluster.
    """
    from scheduler.kubectl import examinations  # the other commands start sooner without it

    call = calls.Call(values)
    answer = asyncio.run(examinations.examined(call.where, bundle, driver))
    call.write(answer, lambda paper: examinations.table(paper, answer))
    if any(finding["verdict"] == "fail" for finding in answer["findings"]):
        raise click.exceptions.Exit(calls.FAILED)


@click.command(cls=calls.ConnectedCommand)
@click.option(
    "--undo", is_flag=True, help="Resume the admission policy, and put the admission check back into its queues."
)
@calls.common
def bypass(undo: bool, **values: Any) -> None:
    """Let workloads start while Muster is down.

    Suspends the admission policy that gates new pods, and removes Muster's admission check from all ClusterQueues.
    Resumes any job that Muster has left suspended. If the scheduler has no leader, also ungates all waiting pods, so
    that kube-scheduler places them one by one, regardless of quotas. Needs only the API server.

    Exits with 1 if a step has failed.
    """
    from scheduler.programs.installation import gate_bypass  # the other commands start sooner without it

    call = calls.Call(values)

    def show(paper: tables.Paper) -> None:
        for line in [*answer["changes"], *answer["waiting"], *answer["problems"]] or ["Nothing had to be changed."]:
            paper.line(line)
        if answer["changes"] and not undo:
            paper.line("When Muster is back, run: kubectl muster bypass --undo")

    answer = call.ask_api_server(lambda api: gate_bypass.bypass(api, call.home, undo))
    call.write(answer, show)
    if answer["problems"]:
        raise click.exceptions.Exit(calls.FAILED)
