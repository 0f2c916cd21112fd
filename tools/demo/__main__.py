"""`make demo`: plays the story, prints each chapter, and writes the report."""

import asyncio
import json
import shutil
import tempfile
import textwrap
from collections.abc import Iterator
from pathlib import Path

import click

from scheduler.core.model import devices
from tools.demo import report, stage, story
from tools.demo.chapters import FIRST_FIT, Chapter, Panel

INDENT = "   "
MAX_WIDTH = 120

REPORT, OBJECTS = "demo.html", "demo-objects.json"

CAVEAT = (
    "First fit is a model of kube-scheduler's allocator, with the same slices, requests and devices in use. These cases "
    "were chosen to show a difference. To see how often it occurs, read Devices in docs/benchmarks.md."
)


@click.command()
@click.option(
    "--out", type=click.Path(file_okay=False, path_type=Path), default="build", help="Directory for the report."
)
def main(out: Path) -> None:
    """Show how Muster chooses devices and nodes, on mock GPUs."""
    asyncio.run(play(out))


async def play(out: Path) -> None:
    click.echo(f"Starting the scheduler, and the DRA driver on {len(story.CLUSTER)} nodes with mock GPUs ...")
    chapters: dict[str, Chapter] = {}
    with tempfile.TemporaryDirectory(prefix="muster-") as folder:
        async with stage.running(Path(folder), story.CLUSTER) as scene:
            if scene.why_no_driver:
                click.echo(_wrapped(_setup(scene), ""))
            for number, (title, step) in enumerate(story.STEPS.items(), 1):
                click.secho(f"\n{number}. {title}", bold=True)
                chapters[title] = await step(scene)
                click.echo("\n".join(_lines(chapters[title])))
            evidence = await scene.objects()
    out.mkdir(parents=True, exist_ok=True)
    (out / OBJECTS).write_text(json.dumps(evidence, indent=1), encoding="utf-8")
    (out / REPORT).write_text(report.page(chapters, _setup(scene)), encoding="utf-8")
    click.echo(f"\n{_wrapped(CAVEAT, '')}\n\nThe report has pictures of each step: {(out / REPORT).resolve().as_uri()}")


def _setup(scene: stage.Stage) -> str:
    nodes = f"{len(story.CLUSTER)} nodes"
    if scene.drivers:
        return f"Muster's scheduler and DRA driver ran on {nodes} with mock GPUs."
    return (
        f"Muster's scheduler ran on {nodes} without the driver. Its mock GPUs do not work here: {scene.why_no_driver}."
    )


def _lines(chapter: Chapter) -> Iterator[str]:
    yield _wrapped(chapter.situation)
    if chapter.is_comparison:
        names = [_whole_devices(panel) for panel in chapter.panels]
        for panel, own in zip(chapter.panels, names, strict=True):
            yield _wrapped(panel.result, f"{INDENT}  {panel.title:<{len(FIRST_FIT)}}  {own:<{max(map(len, names))}}  ")
    if chapter.outcome:
        yield _wrapped(chapter.outcome)
    yield from (f"{INDENT}  {line}" for line in (chapter.drawing or chapter.transcript).splitlines())


def _whole_devices(panel: Panel) -> str:
    """List the chosen devices. The GPU stands for its MIG partitions, whose names are long."""
    return " ".join(
        dict.fromkeys(devices.parent_device_name(name) for state in panel.states for name in state.chosen_devices())
    )


def _wrapped(text: str, label: str = INDENT) -> str:
    width = min(shutil.get_terminal_size((MAX_WIDTH, 0)).columns, MAX_WIDTH)
    return textwrap.fill(text, width, initial_indent=label, subsequent_indent=" " * len(label), break_on_hyphens=False)


if __name__ == "__main__":
    main()
