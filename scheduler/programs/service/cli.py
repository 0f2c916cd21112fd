"""The command ``muster-scheduler``."""

import functools
import sys
from collections.abc import Callable, Sequence
from typing import Any, ClassVar

import click

from scheduler.common import help_sections, lazy_imports, options
from scheduler.programs.installation import commands
from scheduler.programs.observer import observer_config
from scheduler.programs.service import config

with lazy_imports.deferred():
    import asyncio

    from scheduler.common import exit_errors, heap
    from scheduler.common.telemetry import logs
    from scheduler.programs.observer import observers
    from scheduler.programs.service import app


def settings(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add a command-line option for each field of `config.Config` to a click command."""
    files = ("policy", "quotas", "fabric", "kubeconfig", "tls_certificate", "tls_key", "client_ca")
    return options.options(config.Config, command, files)


class _Run(help_sections.Command):
    """The sections of ``run --help``."""

    sections: ClassVar = {
        "Queue, quotas and time limits": (
            "--queue --defragment --service-placement --min-runtime --soft-time-limit --time-limit "
            "--idle-time-limit --least-bandwidth --reservation-idle-percent --quotas"
        ),
        "Nodes and devices": (
            "--force-delete --health-signals --node-autoscaler --extra-accelerators --extra-drivers --fabric "
            "--owned --bind-pods --extender-weight"
        ),
        "Monitoring and the decision log": (
            "--prometheus-secret-folder --otlp-endpoint --audit-folder --audit-mib --audit-to-observer"
        ),
        "Ports, TLS and leader election": (
            "--host --port --webhook-port --protect --tls-secret --tls-certificate --tls-key --client-ca --service "
            "--namespace --leader-elect --lease --identity"
        ),
        help_sections.TIMERS: (
            "--dead-node-after --idle-after --idle-startup --max-grace-s --max-notice-s --patience-s "
            "--fair-share-after-s --move-after-s --reservation-s --bind-s --scale-up-s --sync-s"
        ),
    }


class _Observe(help_sections.Command):
    """The sections of ``observe --help``."""

    sections: ClassVar = {
        "Devices and topology": "--level-labels --extra-accelerators --extra-drivers",
        "Beside Muster's scheduler": "--beside-scheduler --scheduler-settings --decisions-mib",
        "Ports": "--host --record-port --health-port",
        help_sections.TIMERS: "--sync-s",
    }


@click.group(context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 110})
@click.version_option(package_name="muster-scheduler", prog_name="muster-scheduler")
def group() -> None:
    """Schedule gangs of GPU pods by topology, alongside kube-scheduler."""


@group.command(cls=_Run)
@settings
def run(**values: Any) -> None:
    """Run the scheduler until SIGTERM."""
    source = click.get_current_context().get_parameter_source
    given = {name: value for name, value in values.items() if source(name) is not click.core.ParameterSource.DEFAULT}
    validated = options.validated(config.Config, given)  # Its `model_fields_set` then has only the explicit settings.
    logs.to_stderr(validated.log_level)
    heap.collect_seldom()
    heap.share_between_threads()
    # Not uvloop: for a callback that raises, it formats the callback's owner, which here is a dataclass with the whole cluster.
    asyncio.run(app.main(validated))


@group.command(cls=_Observe)
@functools.partial(options.options, observer_config.Config)
def observe(**values: Any) -> None:
    """Record GPU jobs and nodes for `kubectl muster report`.

    Runs until SIGTERM, and only reads from the API server.
    """
    validated = options.validated(observer_config.Config, values)
    logs.to_stderr(validated.log_level)
    asyncio.run(observers.main(validated))


group.add_command(commands.doctor)
group.add_command(commands.leave)
group.add_command(commands.write_manifests)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command and return its exit code."""
    try:
        group.main(args=arguments, prog_name="muster-scheduler", standalone_mode=False)
    except click.ClickException as error:
        error.show()
        return 2
    except click.Abort, KeyboardInterrupt:
        return 130
    except ExceptionGroup as raised:
        known, defects = raised.split(exit_errors.EXPECTED)
        if defects is not None:
            raise defects from None
        return _report(known.exceptions if known else ())
    except exit_errors.EXPECTED as error:
        return _report((error,))
    return 0


def _report(problems: Sequence[BaseException]) -> int:
    """Print each error on one line of stderr, and return the exit code 1."""
    for problem in problems:
        if isinstance(problem, ExceptionGroup):
            _report(problem.exceptions)
        else:
            click.echo(f"muster-scheduler: {str(problem) or type(problem).__name__}", err=True)
    return 1


if __name__ == "__main__":
    sys.exit(main())
