"""The commands that list gangs: `gangs` and `queue`."""

import functools
import sys
from typing import Any

import click

from scheduler.common import duration_flags, lazy_imports, scheduler_client
from scheduler.kubectl.commands import calls

with lazy_imports.deferred():
    from scheduler.kubectl import (
        queue_views,
        records,
        tables,
        views,
    )


@click.command(cls=calls.ConnectedCommand)
@calls.namespaced
@click.option("-A", "--all-namespaces", is_flag=True, help="List gangs in all namespaces.")
@click.option(
    "--state",
    default="",
    help="List only gangs in this state: Running, Waiting, Incomplete, Allocating, Reserved or Rejected.",
)
@click.option(
    "--limit", type=click.IntRange(1, 5000), default=500, show_default=True, help="Maximum number of gangs to list."
)
@calls.common
def gangs(all_namespaces: bool, state: str, limit: int, **values: Any) -> None:
    """List gangs, the groups of pods that start together."""
    call = calls.Call(values)
    space = "" if all_namespaces else call.namespace
    params = {"namespace": space, "state": state, "limit": str(limit)}
    answer = call.ask("/explain/gangs", params, fallback=lambda api: records.gangs(api, space, state, limit))
    call.write(answer, lambda paper: views.gangs(paper, answer, all_namespaces))


@click.command(cls=calls.ConnectedCommand)
@calls.namespaced
@click.option("-A", "--all-namespaces", is_flag=True, help="List the gangs of all namespaces that you may read.")
@click.option("--running", is_flag=True, help="Also list running gangs, with the time that they have left.")
@click.option("--finished", is_flag=True, help="Also list the gangs that ended in the last 24 hours.")
@click.option(
    "--since", type=duration_flags.Duration(10**9), help="Like --finished, but look back this far, such as 30m or 7d."
)
@click.option("--expand", is_flag=True, help="Give each gang of a sweep or service its own row.")
@click.option("-w", "--watch", is_flag=True, help="Print the list again whenever it changes. Press Ctrl-C to stop.")
@click.option(
    "--limit", type=click.IntRange(1, 5000), default=500, show_default=True, help="Maximum number of rows in a table."
)
@functools.partial(calls.common, formats=("wide", *calls.FORMATS, "name"))
def queue(all_namespaces: bool, running: bool, watch: bool, limit: int, **values: Any) -> None:
    """List waiting gangs in the order in which they are tried.

    POS is the position in the queue of the whole cluster, or - for a gang outside it, such as a suspended Job. A gang
    that fits may start before those ahead of it. RUNTIME is the assumed run time, with ? for a guess, and START the
    expected time until the start. [x20] marks a row of 20 equal gangs, and * an overridden priority.
    -o wide adds whole names and messages.

    For the reasons behind a position, run: kubectl muster explain KIND/NAME -o wide
    """
    call = calls.Call(values)
    space = "" if all_namespaces else call.namespace
    finished_s = values["since"] or (86_400 if values["finished"] else 0)
    grouping = {"grouped": not values["expand"], "sweeps": call.output != "name"}
    numbers = {"limit": limit, "running": running, "finished": finished_s, **grouping}
    params = {"namespace": space} | {name: str(int(value)) for name, value in numbers.items()}
    ask = functools.partial(call.ask, "/explain/queue", params)
    if not watch:
        _show_queue(call, ask(fallback=lambda api: records.queue(api, space, running, limit)), space)
        return
    for answer in queue_views.changes(ask):
        _show_queue(call, answer, space)
        click.echo("---" if call.output == "yaml" else "")


def _show_queue(call: calls.Call, answer: scheduler_client.Answer, namespace: str) -> None:
    if call.output and call.output in calls.FORMATS:
        sys.stdout.write(calls.FORMATS[call.output](answer))
        return
    if call.output == "name":
        sys.stdout.writelines(f"{name}\n" for name in queue_views.names(answer))
    else:
        queue_views.show(tables.Paper.standard(), answer, namespace, call.output == "wide")
    sys.stdout.flush()
    legend = "" if call.output == "name" else queue_views.legend(answer)
    for note in filter(None, (legend, queue_views.note(answer))):
        click.echo(note, err=True)
