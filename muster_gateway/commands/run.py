"""``muster-gateway run``."""

import functools
from typing import Any, ClassVar

import click

from muster_gateway.config import Config
from scheduler.common import help_sections, lazy_imports, options

with lazy_imports.deferred():
    import asyncio

    from muster_gateway.workers import keepers
    from scheduler.common import tasks
    from scheduler.common.telemetry import logs


class _Run(help_sections.Command):
    """The sections of ``run --help``."""

    sections: ClassVar = {
        "Audit log": (
            "--audit-store --audit-retention-days --audit-mib --audit-flush --audit-key --keys-secret --keys-folder"
        ),
        "Ports and TLS": (
            "--host --port --worker-ports --http-port --tls-secret --tls-certificate --tls-key --client-ca "
            "--service --ca-config-map"
        ),
        "Monitoring": "--operations-port --metrics-tls-port --protect-metrics --otlp-endpoint",
        "Where the gateway keeps its state": "--namespace --run-folder",
        help_sections.TIMERS: "--accounts-delay-s",
        help_sections.RESEARCH: "--cluster-file",
    }


@click.command(name="run", cls=_Run)
@functools.partial(options.options, Config)
def command(**values: Any) -> None:
    """Serve authorisation requests from gateways until SIGTERM."""
    config = options.validated(Config, values)
    logs.to_stderr(config.log_level)
    asyncio.run(tasks.run_until_stopped(keepers.main(config)))
