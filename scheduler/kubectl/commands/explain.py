"""The command `explain`."""

from __future__ import annotations

import contextlib
import functools
import io
from typing import Any
from urllib import parse

import click

from scheduler.common import lazy_imports, scheduler_client
from scheduler.kubectl.commands import calls

with lazy_imports.deferred():
    from scheduler.kubectl import (
        records,
        views,
    )

KINDS = {"deploy": "deployment", "sts": "statefulset", "po": "pod", "podgroup": "", "podgroups": ""}
"""Other names of kinds for ``explain``. Several kinds are called PodGroup, so that name selects none."""


class Explain(click.Group):
    """Commands of which `gang` may be left out."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        is_named = not args or args[0] in (*self.commands, *ctx.help_option_names)
        return super().parse_args(ctx, args if is_named else ["gang", *args])

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        return super().get_command(ctx, "gang" if "/" in cmd_name else cmd_name)


@click.group(cls=Explain, subcommand_metavar="KIND/NAME | COMMAND [ARGS]...")
def explain() -> None:
    """Explain why a workload is waiting, or where it is running.

    KIND/NAME, such as job/train, is short for: gang KIND/NAME
    """


def _names(context: click.Context, _parameter: click.Parameter, begun: str) -> list[str]:
    """Return the gang names that start with `begun`, for shell completion. Any error gives an empty list."""
    values = dict.fromkeys(("kubeconfig", "context", "ca", "output"))
    values |= {
        "server": "",
        "server_name": "",
        "service": scheduler_client.SERVICE,
        "namespace": "",
        "user": "",
        "groups": (),
    }
    given = {name: value for name, value in context.params.items() if name in values and value is not None}
    try:
        call = calls.Call(values | given)
        with contextlib.redirect_stderr(io.StringIO()):
            answer = call.ask("/explain/gangs", {"namespace": call.namespace, "limit": "5000"})
    except Exception:  # shell completion cannot show errors
        return []
    return sorted(gang["name"] for gang in answer["gangs"] if gang["name"].startswith(begun))


@explain.command("gang")
@click.argument("name", shell_complete=_names)
@click.option(
    "--kind",
    default="gang",
    help="Kind of the gang's owner, such as JobSet or Job. Needed only if the name is ambiguous.",
)
@calls.namespaced
@functools.partial(calls.common, formats=("wide", *calls.FORMATS))
def explain_gang(name: str, kind: str, **values: Any) -> None:
    """Show why a gang was placed on its nodes, or why it is pending.

    NAME is the name of its GangPlacement or of its owner, such as a JobSet. For a Deployment, it shows a waiting replica.
    It can begin with the kind, as in job/train.

    -o wide adds the reasons for its position, its pods and devices, the scores, the rejected domains and its history.
    """
    call = calls.Call(values)
    if all(parts := name.partition("/")):
        written = parts[0].partition(".")[0]  # kubectl prints job.batch/train
        kind, name = KINDS.get(written.lower(), written.removesuffix("s")) or kind, parts[2]
    is_wide, space = call.output == "wide", call.namespace
    call.output = None if is_wide else call.output
    path = f"/explain/gangs/{_quoted(space)}/{_quoted(kind)}/{_quoted(name)}"
    try:
        answer = call.ask(path, fallback=lambda api: records.gang(api, space, name))
    except scheduler_client.Refused as refused:
        if not refused.missing or kind.lower() != "pod":
            raise
        _explain_pod(call, name)  # It is no gang of its own.
        return
    call.write(answer, lambda paper: (views.gang if is_wide else views.gang_briefly)(paper, answer))


@explain.command("pod")
@click.argument("name")
@calls.namespaced
@calls.common
def explain_pod(name: str, **values: Any) -> None:
    """Show a pod's gang and node, or the nodes that it can use."""
    _explain_pod(calls.Call(values), name)


def _explain_pod(call: calls.Call, name: str) -> None:
    space = call.namespace
    path = f"/explain/pods/{_quoted(space)}/{_quoted(name)}"
    answer = call.ask(path, fallback=lambda api: records.pod(api, space, name))
    call.write(answer, lambda paper: views.pod(paper, answer))


def _quoted(name: str) -> str:
    return parse.quote(name, safe="")
