"""The command ``doctor``: what would keep the driver from working on this node."""

from __future__ import annotations

import dataclasses
import json
import sys
from collections.abc import Sequence

import click
import rich.console
import rich.table
import rich.text

from dra_driver import config, doctor_checks


def run(config: config.Config, as_json: bool) -> None:
    """Print the findings; ends the process with 1 if one of them is a failure."""
    findings = list(doctor_checks.examine(config))
    if as_json:
        click.echo(
            json.dumps(
                [{**dataclasses.asdict(finding), "verdict": finding.verdict.value} for finding in findings], indent=1
            )
        )
    else:
        rich.console.Console(width=200, highlight=False).print(_table(findings))
    if any(finding.verdict is doctor_checks.Verdict.FAIL for finding in findings):
        sys.exit(1)


def _table(findings: Sequence[doctor_checks.Finding]) -> rich.table.Table:
    columns = (rich.table.Column(title, overflow="fold") for title in ("", "", "found", "remedy"))
    table = rich.table.Table(*columns, box=None, pad_edge=False)
    for finding in findings:
        # As text, since brackets in a message would be read as markup.
        table.add_row(*map(rich.text.Text, (finding.verdict.value, finding.what, finding.found, finding.remedy)))
    return table
