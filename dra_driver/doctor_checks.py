"""What would keep the driver from working on this node: the checks of `commands.diagnosis`, in order. Stores nothing."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

from dra_driver import config
from dra_driver.commands.diagnosis import cluster, folders, hardware, runtimes
from dra_driver.commands.diagnosis.findings import Finding, Verdict
from dra_driver.commands.diagnosis.nvidia import gpu_driver

__all__ = ["Finding", "Verdict", "examine", "gpu_driver"]

_runtime, _default_runtime = runtimes.cdi, runtimes.default_handler


def examine(config: config.Config) -> Iterator[Finding]:
    """Check the host's files, the hardware, the kubelet's folders, the container runtime and the API server."""
    yield folders.root(config)
    survey = hardware.survey(config)
    yield from hardware.check(config, survey)
    yield from folders.check(config)
    report = asyncio.run(cluster.check(config, None if isinstance(survey, Finding) else survey))
    yield _runtime(config, report.runtime)
    yield _default_runtime(config, report.runtime)
    yield from report.findings
