"""The alerts, from the chart's rule files for Prometheus."""

import re
from collections.abc import Iterator
from typing import Any

import yaml

from tools.manual import markdown, sources

SOURCE = "deploy/chart/files/*-alerts.yaml"
PARTS = ("common", "scheduler", "driver", "gateway")
FILES = {part: sources.ROOT / f"deploy/chart/files/{part}-alerts.yaml" for part in PARTS}
INTRODUCTION = """
These are the Prometheus alerts that come with Muster. [Monitoring](monitoring.md#prometheus-and-grafana) explains how to
install them, and [Metrics](metrics.md) and [Recording rules](monitoring.md#recording-rules) describe the
series that they use. A word in angle brackets stands for a label
or the value of the alert.
"""


def rules(part: str) -> list[dict[str, Any]]:
    groups = yaml.safe_load(FILES[part].read_text())["groups"]
    return [rule for group in groups for rule in group["rules"] if "alert" in rule]


def plain(template: str) -> str:
    """Return a template of Prometheus with placeholders for its labels and its value, and with all its alternatives.

    >>> plain('{{ $labels.gpu }}{{ with $labels.x }} ({{ . }}){{ end }} has {{ $value | humanize }}')
    '<gpu> has <value>'
    >>> plain('{{ if eq $labels.over "refuse" }}It fails.{{ else }}It works.{{ end }}')
    'If <over> is refuse: It fails. Otherwise: It works.'
    """
    text = re.sub(r"\{\{ with .*?\{\{ end \}\}", "", template)
    text = re.sub(r'\{\{ if eq \$labels\.(\w+) "(\w+)" \}\}', r"If <\1> is \2: ", text)
    text = text.replace("{{ else }}", " Otherwise: ").replace("{{ end }}", "")
    return re.sub(r"\{\{ \$(?:labels\.)?(\w+).*?\}\}", r"<\1>", text)


def blocks() -> Iterator[str]:
    yield markdown.paragraph(INTRODUCTION)
    for part in FILES:
        yield f"## {part.capitalize()}"
        for rule in rules(part):
            summary, description = (
                plain(sources.required(rule.get("annotations", {}).get(name), rule["alert"], f"the annotation {name}"))
                for name in ("summary", "description")
            )
            lasting = f" for {rule['for']}" if "for" in rule else ""
            yield f"### {rule['alert']}"
            yield markdown.paragraph(markdown.inline(f"{summary}. {description}"))
            yield f"Severity `{rule['labels']['severity']}`, when this holds{lasting}:"
            yield markdown.block(markdown.paragraph(rule["expr"]), "promql")
