"""``muster-gateway approve``: a person's answer to a ticket where there is no API server."""

import time
from pathlib import Path

import click

from scheduler.common import approval_details, lazy_imports

with lazy_imports.deferred():
    from muster_gateway.workers import approval_files, approval_objects


@click.command()
@click.argument("ticket")
@click.option(
    "--run-folder",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    default="/run/muster-gateway",
    show_default=True,
    help="The --run-folder of `muster-gateway run`.",
)
@click.option("--by", required=True, help="Name of the person who answers. It is recorded, but not verified.")
@click.option("--deny", is_flag=True, help="Deny the request instead of approving it.")
@click.option("--reason", default="", help="Reason for the answer. It is recorded with the approval.")
def command(ticket: str, run_folder: Path, by: str, deny: bool, reason: str) -> None:
    """Approve or deny a request in a trial without an API server. In a cluster, use `kubectl muster approve`."""
    status = {"state": "Denied" if deny else "Approved", "by": by, "reason": reason}
    item = approval_files.write_answer(run_folder, ticket, status, time.time())
    click.echo(f"{status['state']}: {item['spec']['principal']}: {item['spec']['wants']}")
    for line in approval_details.lines(item["spec"], approval_objects.PRIVATE):
        click.echo(line)
