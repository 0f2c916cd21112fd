"""The command ``kubectl muster``.

Exit codes: 0 done; 1 it failed; 2 it was called wrongly; 3 the scheduler can't be reached; 4 there is no such object;
5 ``whatif``: it would not fit.
"""

import sys
from collections.abc import Sequence

import click

from scheduler.common import lazy_imports, scheduler_client
from scheduler.kubectl.assess import options
from scheduler.kubectl.commands import (
    agents,
    calls,
    cluster,
    console,
    explain,
    installation,
    lists,
    queue_controls,
    recorded,
    whatif,
)

with lazy_imports.deferred():
    from scheduler.common import exit_errors
    from scheduler.common.apiserver import errors

COMMANDS = (
    options.assess,
    lists.gangs,
    lists.queue,
    explain.explain,
    cluster.topology,
    cluster.top,
    cluster.usage,
    cluster.mix,
    cluster.calendar,
    whatif.whatif,
    agents.list_approvals,
    agents.approve,
    agents.mcp,
    console.console,
    installation.doctor,
    installation.bypass,
    recorded.history,
    recorded.report,
    recorded.decisions,
    queue_controls.hold,
    queue_controls.release,
    queue_controls.priority,
    queue_controls.stop,
    queue_controls.resume,
)


@click.group(
    commands=COMMANDS,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 110},
    epilog=(
        "Exit codes: 0 success; 1 failure; 2 usage error; 3 the scheduler is unreachable; 4 object not found; 5 "
        "whatif: the manifest would not fit. See docs/reference/kubectl.md."
    ),
)
@click.version_option(package_name="muster-scheduler", prog_name="kubectl-muster")
def group() -> None:
    """Show where GPU jobs are running, and why others are waiting.

    \b
    kubectl muster assess
    kubectl muster queue -A
    kubectl muster explain job/train -n ml
    kubectl muster whatif -f jobset.yaml && kubectl apply -f jobset.yaml
    """


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command and return its exit code."""
    try:
        code = group.main(args=arguments, prog_name="kubectl muster", standalone_mode=False)
    except click.ClickException as error:
        error.show()
        return 2
    except click.Abort, KeyboardInterrupt:
        return 130
    except BrokenPipeError:
        return calls.FAILED
    except scheduler_client.Unreachable as error:
        return calls.fail(error, calls.UNREACHABLE)
    except scheduler_client.Refused as error:
        return calls.fail(error, calls.MISSING if error.missing else calls.FAILED)
    except errors.ApiError as error:
        return calls.fail(f"API server: {error}", calls.FAILED)
    except exit_errors.UNANSWERED as error:
        return calls.fail(str(error) or type(error).__name__, calls.FAILED)
    return code if isinstance(code, int) else 0


if __name__ == "__main__":
    sys.exit(main())
