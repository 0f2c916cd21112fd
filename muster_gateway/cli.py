"""``muster-gateway``: the command group, its exit codes, and the messages about bad input.

Exit codes: 0 done, 1 the answer is no (a test failed, a log does not verify), 2 bad input, 130 interrupted.
"""

import sys
from collections.abc import Sequence

import click

from scheduler.common import lazy_commands, lazy_imports

with lazy_imports.deferred():
    from scheduler.common import exit_errors

COMMANDS = {
    "run": ("run", "Serve authorisation requests from gateways until SIGTERM."),
    "scaler": ("scaler", "Tell autoscalers how many replicas of a workload can run."),
    "policy": ("policy", "Validate a GatewayPolicy, or test it against examples."),
    "api-key": ("api_key", "Generate an API key and its entry for the policy."),
    "audit": ("audit", "Verify, search or replay the audit log."),
    "envoy": ("envoy", "Check an Envoy configuration, or print a working one."),
    "approve": ("approve", "Approve or deny a request in a trial without an API server."),
}


class Commands(lazy_commands.LazyCommands):
    """The commands of ``muster-gateway``."""

    package = "muster_gateway.commands"
    modules = COMMANDS


@click.command(cls=Commands, context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 110})
@click.version_option(package_name="muster-scheduler", prog_name="muster-gateway")
def group() -> None:
    """Authenticate, authorise and audit the requests of an inference gateway, and choose their endpoints."""


def main(arguments: Sequence[str] | None = None) -> int:
    """Run one command and return its exit code."""
    try:
        code = group.main(args=arguments, prog_name="muster-gateway", standalone_mode=False)
    except click.ClickException as error:
        error.show()
        return 2
    except exit_errors.EXPECTED as error:
        click.echo(f"muster-gateway: {str(error) or type(error).__name__}", err=True)
        return 2
    except click.Abort, KeyboardInterrupt:
        return 130
    return code if isinstance(code, int) else 0


if __name__ == "__main__":
    sys.exit(main())
