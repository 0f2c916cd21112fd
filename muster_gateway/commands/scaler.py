"""``muster-gateway scaler``."""

import functools
from typing import Any, ClassVar

import click

from muster_gateway.scaling import scaler_settings
from scheduler.common import help_sections, lazy_imports, options

with lazy_imports.deferred():
    import asyncio

    from muster_gateway.scaling import scaler_servers
    from scheduler.common import tasks
    from scheduler.common.telemetry import logs


class _Scaler(help_sections.Command):
    """The sections of ``scaler --help``."""

    sections: ClassVar = {
        "Ports and TLS": (
            "--host --port --metrics-port --protect --tls-secret --keda-secret --tls-certificate --tls-key "
            "--client-ca --scheduler-ca"
        ),
        help_sections.TIMERS: "--steady-s",
    }


@click.command(name="scaler", cls=_Scaler)
@functools.partial(options.options, scaler_settings.ScalerSettings)
def command(**values: Any) -> None:
    """Tell KEDA and Prometheus how many replicas of a workload can run, until SIGTERM."""
    settings = options.validated(scaler_settings.ScalerSettings, values)
    logs.to_stderr(settings.log_level)
    asyncio.run(tasks.run_until_stopped(scaler_servers.run(settings)))
