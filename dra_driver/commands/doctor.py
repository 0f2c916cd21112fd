"""The command ``doctor``, which checks the driver's requirements on this node and prints remedies."""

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
from dra_driver.commands.diagnosis import cluster, folders, hardware, proofs, runtimes, trials
from dra_driver.findings import Finding, Verdict


def run(config: config.Config, as_json: bool, *, verify: bool = False, change_gpu: str = "") -> None:
    """Print the findings; ends the process with 1 if one of them is a failure."""
    verify = verify or bool(change_gpu)
    findings = list(_examine_machine(config) if verify and not cluster.is_named(config) else examine(config))
    if verify and hardware.ON_WSL not in findings:
        findings += proofs.check(config, proofs.matrix(config))
    if change_gpu and hardware.ON_WSL not in findings:
        findings += trials.run(config, change_gpu)
    if as_json:
        click.echo(json.dumps(rows(findings), indent=1))
    else:
        print_table(findings)
    if any(finding.verdict is Verdict.FAIL for finding in findings):
        sys.exit(1)


def rows(findings: Sequence[Finding]) -> list[dict[str, str]]:
    """Return the findings as JSON objects."""
    return [{**dataclasses.asdict(finding), "verdict": finding.verdict.value} for finding in findings]


def print_table(findings: Sequence[Finding], *, stderr: bool = False) -> None:
    """Print the findings for people."""
    columns = (rich.table.Column(title, overflow="fold") for title in ("", "", "found", "remedy"))
    table = rich.table.Table(*columns, box=None, pad_edge=False)
    for finding in findings:
        # As text, since brackets in a message would be read as markup.
        table.add_row(*map(rich.text.Text, (finding.verdict.value, finding.what, finding.found, finding.remedy)))
    rich.console.Console(width=200, highlight=False, stderr=stderr).print(table)


def _examine_machine(config: config.Config) -> Iterator[Finding]:
    yield folders.root(config)
    yield from hardware.check(config, hardware.survey(config))
    state = "no cluster is named, so the API server, the kubelet and the container runtime are not checked"
    yield Finding("server", Verdict.WARN, state, "to check them, run in the driver's pod or with --kubeconfig")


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
