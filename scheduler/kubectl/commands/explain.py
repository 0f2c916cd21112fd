"""The command `explain`."""

import contextlib
import functools
import io
from typing import Any

import click

from scheduler.common import lazy_imports, scheduler_client
from scheduler.kubectl.commands import calls

with lazy_imports.deferred():
    from scheduler.kubectl import workload_lookups, workload_views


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

    KIND/NAME or KIND NAME, such as job/train or lws llama, is short for: gang KIND/NAME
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


@explain.command("gang", cls=calls.ConnectedCommand)
@click.argument("name", metavar="[KIND/]NAME", nargs=-1, required=True, shell_complete=_names)
@click.option(
    "--kind",
    default="gang",
    help="Kind of the gang's owner, such as JobSet or Job. Needed only if the name is ambiguous.",
)
@calls.namespaced
@functools.partial(calls.common, formats=("wide", *calls.FORMATS))
def explain_gang(name: tuple[str, ...], kind: str, **values: Any) -> None:
    """Show why a workload was placed on its nodes, or why it is pending.

    Name the workload as you would for kubectl get, such as job/train or deploy chat. Without a kind, NAME can be that
    of a workload, a pod or a GangPlacement. For a workload with several gangs, it lists them, and explains one that is
    waiting.

    -o wide adds the reasons for its position, its pods and devices, the scores, the rejected domains and its history.
    """
    written, has_kind, own = calls.joined(name).rpartition("/")
    if not own.strip(".") or (has_kind and not written.partition(".")[0]):
        raise click.UsageError(f"{' '.join(name)!r}: write the workload as KIND/NAME, such as job/train")
    _explain(written or kind, own, values)


@explain.command("pod", cls=calls.ConnectedCommand)
@click.argument("name")
@calls.namespaced
@functools.partial(calls.common, formats=("wide", *calls.FORMATS))
def explain_pod(name: str, **values: Any) -> None:
    """Show a pod's node and devices, or why it is pending. The same as: explain pod/NAME"""
    _explain("pod", name, values)


def _explain(kind: str, name: str, values: dict[str, Any]) -> None:
    call = calls.Call(values)
    is_wide = call.output == "wide"
    call.output = None if is_wide else call.output
    pod, gang = workload_lookups.Lookup(call).find(kind, name)
    if pod:
        call.write(gang | pod, lambda paper: workload_views.pod(paper, pod, gang, is_wide))
    else:
        call.write(gang, lambda paper: workload_views.workload(paper, gang, is_wide))
