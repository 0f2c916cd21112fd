"""The commands that change the queue: `hold`, `release`, `priority`, `stop` and `resume`."""

from typing import Any

import click

from scheduler.common import lazy_imports
from scheduler.kubectl.commands import calls

with lazy_imports.deferred():
    from scheduler.kubectl import (
        controls,
    )


def _control(call: calls.Call, change: calls.Fallback) -> None:
    answer = call.ask_api_server(change)
    call.write(answer, lambda paper: paper.line(answer["message"]))


@click.command(cls=calls.ConnectedCommand)
@click.argument("workload", metavar="KIND/NAME", nargs=-1, required=True)
@calls.namespaced
@calls.common
def hold(workload: tuple[str, ...], **values: Any) -> None:
    """Keep a waiting workload, such as job/train, from starting.

    It keeps its position in the queue, and reserves nothing. Running pods are not affected.
    """
    call, named = calls.Call(values), calls.joined(workload)
    _control(call, lambda api: controls.hold(api, call.namespace, named))


@click.command(cls=calls.ConnectedCommand)
@click.argument("workload", metavar="KIND/NAME", nargs=-1, required=True)
@calls.namespaced
@calls.common
def release(workload: tuple[str, ...], **values: Any) -> None:
    """Let a held workload, such as job/train, start again."""
    call, named = calls.Call(values), calls.joined(workload)
    _control(call, lambda api: controls.release(api, call.namespace, named))


@click.command(context_settings={"ignore_unknown_options": True}, cls=calls.ConnectedCommand)  # for negative numbers
@click.argument("workload", metavar="KIND/NAME")
@click.argument("value", metavar="[VALUE]", nargs=-1)
@click.option("--reset", is_flag=True, help="Restore the workload's original priority.")
@calls.namespaced
@calls.common
def priority(workload: str, value: tuple[str, ...], reset: bool, **values: Any) -> None:
    """Change a workload's priority (administrators).

    VALUE is a number like that of a PriorityClass, and higher values go first. If you raise it, the workload can
    preempt workloads of lower priority, as it could with such a PriorityClass.
    """
    if "/" not in workload and value:
        workload, value = calls.joined((workload, value[0])), value[1:]
    if len(value) != (0 if reset else 1):
        raise click.UsageError("give either a VALUE or --reset, as in: kubectl muster priority job/train 1000")
    call, number = calls.Call(values), None if reset else click.IntRange(-(10**9), 10**9)(value[0])
    _control(call, lambda api: controls.set_priority(api, call.namespace, workload, number))


def _one_scope(tenant: str, cluster: bool) -> None:
    if cluster == bool(tenant):
        raise click.UsageError("give either a TENANT or --cluster")


@click.command(cls=calls.ConnectedCommand)
@click.argument("tenant", default="")
@click.option("--cluster", is_flag=True, help="Stop all tenants.")
@click.option("--reason", default="", help="A one-line reason that users see in the status of their waiting gangs.")
@calls.common
def stop(tenant: str, cluster: bool, reason: str, **values: Any) -> None:
    """Stop new starts for a tenant or the cluster (administrators).

    The tenant's descendants are stopped too. Nothing is evicted, running gangs get replacements for lost pods, and
    running services are not affected.
    """
    _one_scope(tenant, cluster)
    if not reason.isprintable():
        raise click.UsageError("--reason has a control character; write one line of text")
    _control(calls.Call(values), lambda api: controls.stop(api, tenant, reason))


@click.command(cls=calls.ConnectedCommand)
@click.argument("tenant", default="")
@click.option(
    "--cluster",
    is_flag=True,
    help="Resume starts in the whole cluster. Tenants that were stopped individually stay stopped.",
)
@calls.common
def resume(tenant: str, cluster: bool, **values: Any) -> None:
    """Allow new starts again after `stop` (administrators)."""
    _one_scope(tenant, cluster)
    _control(calls.Call(values), lambda api: controls.resume(api, tenant))
