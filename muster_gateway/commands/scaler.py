"""``muster-gateway scaler``."""

import asyncio
from typing import Any

import click

from muster_gateway.scaling import scaler_servers, scaler_settings
from scheduler.common import options, tasks
from scheduler.common.telemetry import logs


@click.command(name="scaler")
def command(**values: Any) -> None:
    """Answer KEDA and Prometheus how many replicas of a workload can run, until SIGTERM."""
    settings = options.validated(scaler_settings.ScalerSettings, values)
    logs.to_stderr(settings.log_level)
    asyncio.run(tasks.run_until_stopped(scaler_servers.run(settings)))


options.options(scaler_settings.ScalerSettings, command)
