"""The demo's report: one HTML file without scripts or other resources."""

from collections.abc import Mapping
from pathlib import Path
from string.templatelib import Template

from tools.demo import markup, node_pictures
from tools.demo.chapters import FIRST_FIT, MUSTER, Chapter, NodeState, Panel

STYLE = Path(__file__).with_name("report.css")

METHOD = (
    "First fit is a model of kube-scheduler's allocator, which takes the first matching devices in the order of the "
    "ResourceSlices. The model gets the same slices, requests and devices in use as Muster. A test confirms that the "
    "real allocator makes the same choices, also for the earlier pods. Only one node has the requested GPU product, "
    "so the choice of a node plays no part.",
    "These situations were chosen to show a difference. On an idle node, first fit usually chooses well, because Muster's "
    "driver lists the devices in a suitable order. With kube-scheduler, a claim can also require an NVLink pair or a "
    "common NUMA node through matchAttribute. The claims here have no such constraint. The section Devices in "
    "docs/benchmarks.md shows how often each approach gives poor devices over thousands of pods.",
    "The API server and the GPUs are mocks, and the demo plays the kubelet and the workloads' controllers. No container "
    "runs, so bandwidths are predictions.",
)


def page(chapters: Mapping[str, Chapter], setup: str) -> str:
    """Return the report for chapters by their titles. `setup` says which programs were running."""
    sections = [_section(number, *each) for number, each in enumerate(chapters.items(), 1)]
    rows = [
        t'<tr><th><a href="#step-{number}">{title}</a></th>{[t"<td>{panel.result}</td>" for panel in chapter.panels]}</tr>'
        for number, (title, chapter) in enumerate(chapters.items(), 1)
        if chapter.is_comparison
    ]
    return markup.render(t"""<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Which devices does a pod get?</title>
<style>{Template(STYLE.read_text(encoding="utf-8"))}</style>
</head>
<body><main>
<header>
<h1>Which devices does a pod get?</h1>
<p>{setup} The pods requested only a number and a type of devices. This page shows what Muster chose, beside a
<a href="#method">model of kube-scheduler's first fit</a>.</p>
<table>
<thead><tr><td></td><th class="muster">{MUSTER}</th><th class="first-fit">{FIRST_FIT}</th></tr></thead>
<tbody>{rows}</tbody>
</table>
</header>
{sections}
<section id="method"><h2>How to read the comparison</h2>{[t"<p>{text}</p>" for text in METHOD]}</section>
</main></body>
</html>
""")


def _section(number: int, title: str, chapter: Chapter) -> Template:
    parts = [t"<p>{chapter.situation} {chapter.note}</p>"]
    if chapter.panels:
        parts.append(t'<div class="panels">{map(_panel, chapter.panels)}</div>')
    if number == 1:
        parts.append(_legend())
    if chapter.outcome:
        parts.append(t"<p>{chapter.outcome}</p>")
    if chapter.transcript:
        parts.append(t"<pre>{chapter.transcript}</pre>")
    return t'<section id="step-{number}"><h2><span>{number}</span>{title}</h2>{parts}</section>\n'


def _panel(panel: Panel) -> Template:
    style = "first-fit" if panel.title == FIRST_FIT else "muster"
    caption = t"<figcaption><b>{panel.title}</b>{panel.result}</figcaption>"
    return t'<figure class="{style}">{caption}{map(_node, panel.states)}</figure>'


def _node(state: NodeState) -> Template:
    name, gpus = state.machine.name, state.machine.gpus
    return t"{node_pictures.draw(state)}<small>Node {name}, {len(gpus)} &times; {gpus[0].model.name}</small>"


def _legend() -> Template:
    keys = {
        "free": "free device",
        "taken": "used by an earlier pod",
        "chosen": "chosen device",
        "route": "route between a pod's devices",
        "pcie": "PCIe link",
        "switch": "PCIe switch",
    }
    return (
        t'<ul class="legend muster">{[t"""<li><i class="{key}"></i>{text}</li>""" for key, text in keys.items()]}</ul>'
    )
