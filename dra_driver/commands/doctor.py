"""The command ``doctor``: what would keep the driver from working on this node."""

from __future__ import annotations

import asyncio
import dataclasses
import json
import sys
from collections.abc import Iterator, Sequence

import click
import rich.console
import rich.table
import rich.text

from dra_driver import config
from dra_driver.commands.diagnosis import assumptions, cluster, folders, hardware, runtimes, trials
from dra_driver.commands.diagnosis.findings import Finding, Verdict


def run(config: config.Config, as_json: bool, *, verify: bool = False, change_gpu: str = "") -> None:
    """Print the findings; ends the process with 1 if one of them is a failure."""
    findings = list(examine(config))
    if verify or change_gpu:
        findings += assumptions.check(config)
    if change_gpu:
        findings += trials.run(config, change_gpu)
    if as_json:
        click.echo(
            json.dumps(
                [{**dataclasses.asdict(finding), "verdict": finding.verdict.value} for finding in findings], indent=1
            )
        )
    else:
        rich.console.Console(width=200, highlight=False).print(_table(findings))
    if any(finding.verdict is Verdict.FAIL for finding in findings):
        sys.exit(1)


def _table(findings: Sequence[Finding]) -> rich.table.Table:
    columns = (rich.table.Column(title, overflow="fold") for title in ("", "", "found", "remedy"))
    table = rich.table.Table(*columns, box=None, pad_edge=False)
    for finding in findings:
        # As text, since brackets in a message would be read as markup.
        table.add_row(*map(rich.text.Text, (finding.verdict.value, finding.what, finding.found, finding.remedy)))
    return table


def examine(config: config.Config) -> Iterator[Finding]:
    """Check the host's files, the hardware, the kubelet's folders, the container runtime and the API server."""
    yield folders.root(config)
    survey = hardware.survey(config)
    report = asyncio.run(cluster.check(config, None if isinstance(survey, Finding) else survey))
    yield from hardware.check(config, survey, report.publishers)
    yield from folders.check(config)
    yield runtimes.cdi(config, report.runtime)
    yield runtimes.default_handler(config, report.runtime)
    yield from report.findings
