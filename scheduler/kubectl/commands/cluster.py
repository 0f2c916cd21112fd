"""The commands that show the whole cluster: `topology`, `top`, `usage`, `mix` and `calendar`."""

import functools
import sys
from collections.abc import Mapping, Sequence
from typing import Any

import click

from scheduler.common import lazy_imports, scheduler_client
from scheduler.kubectl.commands import calls

with lazy_imports.deferred():
    from scheduler.kubectl import (
        policy_views,
        tables,
        usage_views,
        views,
    )


@click.command(cls=calls.ConnectedCommand)
@click.option(
    "--under", default="", help="Show only this domain and its children. Give its path, or its name if that is unique."
)
@click.option("--depth", type=click.IntRange(0, 32), default=0, help="Number of levels to show. 0 shows all levels.")
@calls.common
def topology(under: str, depth: int, **values: Any) -> None:
    """Show the topology tree with free and used GPUs."""
    call = calls.Call(values)
    try:
        answer = call.ask("/explain/topology", {"under": under, "depth": str(depth)})
    except scheduler_client.Refused as refused:
        if not refused.missing:
            raise
        path = _path_of_domain(under, call.ask("/explain/topology")["domains"], refused)
        answer = call.ask("/explain/topology", {"under": path, "depth": str(depth)})
    call.write(answer, lambda paper: views.topology(paper, answer))


def _path_of_domain(name: str, domains: Sequence[Mapping[str, Any]], refused: scheduler_client.Refused) -> str:
    """Resolve a short domain name to its full path. Raise `refused` if none matches, or a usage error if several do."""
    paths = [str(domain["name"]) for domain in domains if str(domain["name"]).endswith(f"/{name}")]
    if not paths:
        raise refused
    if len(paths) > 1:
        raise click.UsageError(
            f"--under {name}: {len(paths)} domains have this name; specify one of these: {', '.join(paths[:8])}"
        )
    return paths[0]


@click.command(cls=calls.ConnectedCommand)
@click.option(
    "--limit", type=click.IntRange(0, 5000), default=50, show_default=True, help="Maximum number of nodes to list."
)
@calls.common
def top(limit: int, **values: Any) -> None:
    """Show used and free GPUs, tenants and the busiest nodes."""
    call = calls.Call(values)
    answer = call.ask("/explain/top", {"limit": str(limit)})
    call.write(answer, lambda paper: views.top(paper, answer))


@click.command(cls=calls.ConnectedCommand)
@click.option(
    "--since",
    default="7d",
    show_default=True,
    help="How far to look back. The start is rounded down to a full hour, or beyond two days to midnight UTC.",
)
@click.option(
    "--by",
    default="tenant,model",
    show_default=True,
    help="Group by tenant, workload or model. Separate several with commas.",
)
@click.option(
    "--price",
    multiple=True,
    metavar="[MODEL=]PRICE",
    help="Price of a GPU-hour, for one model or for all others. Adds the columns model, cost and reservedCost. Can be repeated.",
)
@functools.partial(calls.common, formats=(*calls.FORMATS, "csv"))
def usage(since: str, by: str, price: tuple[str, ...], **values: Any) -> None:
    """Show who used how many GPU-hours, and how many were lost."""
    call, prices = calls.Call(values), usage_views.read_prices(price)
    names = list(dict.fromkeys(by.split(",") + (["model"] if prices else [])))
    answer = call.ask("/explain/usage", {"since": since, "by": ",".join(names)})
    if not answer["by"]["leads"]:
        raise scheduler_client.Unreachable(
            "a standby replica answered, but only the leader has the usage data; try again"
        )
    answer = usage_views.priced(answer, prices) if prices else answer
    if call.output == "csv":
        usage_views.as_csv(sys.stdout, answer, names)
        for note in answer["notes"]:
            click.echo(f"kubectl-muster: {tables.clean(note)}", err=True)
    else:
        call.write(answer, lambda paper: usage_views.table(paper, answer, names))


@click.command(cls=calls.ConnectedCommand)
@calls.common
def mix(**values: Any) -> None:
    """Show the typical pod sizes that Muster has learned."""
    call = calls.Call(values)
    answer = call.ask("/explain/mix", {})
    call.write(answer, lambda paper: policy_views.mix(paper, answer))


@click.command(cls=calls.ConnectedCommand)
@calls.common
def calendar(**values: Any) -> None:
    """List the reservations for maintenance and for tenants."""
    call = calls.Call(values)
    answer = call.ask("/explain/calendar", {})
    call.write(answer, lambda paper: views.calendar(paper, answer))
