"""``muster-sim plan``: cases side by side, and how much reaches a goal."""

import datetime
import functools
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import click
import numpy as np

from scheduler import policies
from scheduler.gang import queue_config
from scheduler.model import fabrics
from scheduler.model.machine_models import catalog
from simulator import faults, scenario, settings, whole_files, workers
from simulator.collectives import runtimes
from simulator.commands import console, inputs, replay
from simulator.fleet import fleets
from simulator.planning import cases, demands, goals, plan_documents, plan_pages, purchases, searches, tables
from simulator.report import results, sheet, units
from simulator.trace import cell_values, jobs, pods, samples, synthetic, traces

DAYS_A_MONTH = 30.44

WORDS = {"load": "load {:g}", "least_bandwidth": "bandwidth {} %", "patience_s": "patience {:g} s"}
"""Names of columns by the field that is different; others are called after the file or the name."""


def runtime_options(default: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Return a decorator that adds how a trace is read, and how long its jobs run."""
    help_ = "How run time follows placement: none, collectives (slower)."
    runtime = click.option("--runtime", default=default, show_default=True, help=help_)
    return functools.partial(inputs.with_options, (runtime, inputs.RECORDED_ON, *inputs.READING))


@click.command()
@click.argument("trace")
@click.option("--fleet", "fleets_", multiple=True, help="Preset, Fleet document, node list or dump; each is a column.")
@click.option("--add", multiple=True, metavar="MACHINE=N", help="Machines beside those of the fleet; each is a column.")
@click.option("--load", "loads", multiple=True, type=float, help="So many times as many jobs; each is a column.")
@click.option("--quota", "quotas", multiple=True, help="Quotas document; each is a column.")
@click.option(
    "--queue",
    "queues",
    multiple=True,
    type=inputs.QUEUES,
    show_default="skip",
    help=f"Who may overtake; each is a column. {inputs.LIVE_QUEUE}",
)
@click.option(
    "--least-bandwidth",
    "bandwidths",
    multiple=True,
    type=inputs.PERCENT,
    help=f"{inputs.BANDWIDTH_HELP} Each is a column.",
)
@click.option(
    "--patience", "patiences", multiple=True, type=inputs.SECONDS, help=f"{inputs.PATIENCE_HELP} Each is a column."
)
@click.option("--policy", "names", multiple=True, help="Built-in name or ScoringPolicy file; each is a column.")
@click.option("--faults", "broken", multiple=True, help="Faults document; each is a column.")
@click.option("--outage", "outages", multiple=True, metavar="DOMAIN@START+DURATION", help="Each is a column.")
@click.option("--goal", default="", help='What is enough, such as "wait p90 of 64 GPUs < 30min".')
@click.option("--grow", default="", metavar="MACHINE", help="Look for the number of machines that reaches the goal.")
@click.option("--growth", type=float, default=0.0, help="Per cent more jobs a month: when is the goal missed?")
@click.option("--price", type=float, default=0.0, help="Cost of a GPU for an hour.")
@click.option("--out", type=click.Path(path_type=Path), help="Folder for the report and the figures.")
@click.option("--draws", type=click.IntRange(0, 1000), default=10, show_default=True, help="Demands drawn anew.")
@runtime_options("none")
@click.option("--preempt", is_flag=True, help="Tenants take back what others borrow.")
@console.workers_option
@console.json_option
def command(trace: str, workers: workers.Processes, as_json: bool, out: Path | None, **given: Any) -> None:
    """Answer a planning question about TRACE, a file with jobs; or what a Plan document asks.

    The first column is today: the first of each option. Every further fleet, load, quota, queue rule, policy and outage is
    a column in which only that is different. In brackets stands how the answer varies when the trace's weeks are drawn anew.

    \b
    muster-sim plan jobs.csv --fleet fleet.yaml --load 1 --load 1.4
    muster-sim plan jobs.csv --fleet fleet.yaml --add hgx-h100=16 --add gb200-nvl72=36 --runtime collectives
    muster-sim plan jobs.csv --fleet fleet.yaml --goal "wait p90 of 64 GPUs < 30min" --grow hgx-h100
    muster-sim plan jobs.csv --fleet fleet.yaml --goal "wait p90 < 1h" --growth 3
    """
    path = Path(trace)
    spec = plan_documents.read(path) if plan_documents.is_plan(path) else _spec(trace, given)
    reading = Reading(spec, given)
    made = [reading.case("today", spec), *(reading.case(case.name, case) for case in spec.cases)]
    noted = (
        note for case in made for note in (*fleets.notes(case.fleet), *inputs.missing_gpus(case.trace, case.fleet))
    )
    console.note([*made[0].trace.notes, *noted])
    goal = goals.parse(spec.goal) if spec.goal else None
    if goal:
        goals.check(goal, made[0].trace)
    if (spec.grow or spec.growth_percent) and goal is None:
        console.refuse('--grow and --growth need a --goal, such as "wait p90 < 1h"')
    draws = given["draws"] if demands.block_s(made[0].trace) else 0
    if out:
        results.check(out)
    with scenario.interruptible() as stopped:
        running = (workers, stopped)
        answers = list(_answers(made[0], spec, goal, draws, running)) if goal else []
        sentences = [sentence for _, sentence in answers]
        rows = tables.rows(made[0].trace, spec.price)
        values = _values(made, spec.price, draws, running)
        names = [case.name for case in made]
        said = tables.answers(rows, names, values)
        sentences += said[1:] if sentences else said
        table = tables.table(rows, names, values)
        result = _as_json(sentences, made, values)
        if out:
            asked = plan_pages.Question(made[0], goal, spec.grow, answers[0][0] if spec.grow else None, draws)
            with results.exchanging(out) as folder:
                write(folder, asked, (sentences, table, result), running)
        if stopped():
            raise click.Abort
    if as_json:
        console.put_json(result)
        return
    for sentence in sentences:
        click.echo(sentence)
    console.show([table])
    if out:
        click.echo(f"{out / 'report.html'}", err=True)


def write(
    folder: Path,
    question: plan_pages.Question,
    answered: tuple[list[str], sheet.Sheet, dict[str, Any]],
    running: "Running",
) -> None:
    """Write the page, and its figures for programs."""
    sentences, table, result = answered
    with replay.progress("report", "replays") as step:
        text = plan_pages.page_of(question, (sentences, table, console.call()), running, step)
    if text is None:
        raise click.Abort
    whole_files.write_text(folder / "report.html", text)
    results.write_mark(folder, result)


Running = tuple[workers.Processes, workers.Stopped]
"""Processes, and whether to stop."""


@dataclass(frozen=True, slots=True, eq=False)
class Reading:
    """Reads what cases name; each fleet has the trace with pods that its machines can hold.

    Parameters
    ----------
    given : mapping of str to Any
        The options of `runtime_options`.
    """

    spec: plan_documents.PlanSpec
    given: Mapping[str, Any]

    def case(self, name: str, own: plan_documents.Settings) -> cases.Case:
        """Return one column: its own settings, then those of the plan."""
        base = self.spec

        def chosen(field: str, default: Any = None) -> Any:
            value = getattr(own, field)
            value = getattr(base, field) if value in (None, (), {}) else value
            return default if value in (None, (), {}) else value

        source = chosen("fleet")
        if source is None:
            console.refuse("--fleet: name the fleet: a preset, a file or a dump")
        fleet = purchases.with_machines(fleets.read(source, rack_nodes=self.given["rack_nodes"]), chosen("add", {}))
        quota, broken = chosen("quota"), chosen("faults")
        tenants = settings.quotas(Path(quota)) if quota else ()
        trace = self.trace(fleet)
        inputs.refuse_without_quota(trace, tenants)
        failing = settings.broken(Path(broken)) if broken else faults.Faults()
        windows = tuple(_window(outage, fleet) for outage in chosen("outages", ()))
        return cases.Case(
            name=name,
            trace=trace,
            fleet=fleet,
            policy=policies.load(chosen("policy", "muster")),
            queue=queue_config.QueueConfig(
                chosen("queue", "skip"),
                tenants,
                bool(chosen("preempt", False)),
                patience_s=chosen("patience_s", 0.0),
                least_bandwidth=chosen("least_bandwidth", 0),
            ),
            broken=replace(failing, maintenance=(*failing.maintenance, *windows)),
            runtime=runtimes.by_name(self.given["runtime"], self.given["recorded_on"]),
            load=chosen("load", 1.0),
        )

    def trace(self, fleet: fabrics.Fabric) -> jobs.Trace:
        """Return the jobs, from the first submission on."""
        path, size = Path(self.spec.trace), pods.of_fleet(fleet.nodes(), self.given["gpus_per_pod"] or 0)
        if self.spec.grow:  # the machines that are looked for shall take the jobs too
            purchases.unit(self.spec.grow)
            most = len(catalog.build(self.spec.grow, "new").gpus)
            size = replace(size, gpus_per_node=min(most, size.gpus_per_node))
        if inputs.is_workload(path) or (self.spec.trace == "demo" and not path.exists()):
            drawn = samples.demo() if self.spec.trace == "demo" else synthetic.read(path)
            trace = synthetic.generate(drawn, np.random.default_rng(0))
        else:
            given = {name: self.given[name] for name in ("columns", "processors_per_gpu", "any_gpu_model")}
            trace = traces.read(path, inputs.trace_options(**given, size=size))
        trace = trace.head(self.given["head"]) if self.given["head"] else trace
        return demands.cut(trace, size.gpus_per_node)


@dataclass(slots=True, eq=False)
class Measuring:
    """Replays a case on a draw of demand and returns its figures; a case is made ready once in each process."""

    columns: Sequence[cases.Case]
    price: float
    ready: dict[int, cases.Ready]

    def __call__(self, item: tuple[int, int], stopped: workers.Stopped) -> dict[str, float] | None:
        """Return the figures of a case, by number, and a seed."""
        number, seed = item
        if number not in self.ready:
            self.ready = {number: cases.Ready(self.columns[number], cases.OFTEN)}
        result = self.ready[number].run(seed, stopped)
        if result is None:
            return None
        return {row.name: row.value(result) for row in tables.rows(self.columns[0].trace, self.price)}


def _values(made: Sequence[cases.Case], price: float, draws: int, running: Running) -> list[list[dict[str, float]]]:
    """Return the figures of every case and draw."""
    processes, stopped = running
    items = [(number, seed) for number in range(len(made)) for seed in range(draws + 1)]
    values: list[dict[str, float]] = []
    with replay.progress("plan", "replays") as step:
        for answer in workers.answers(Measuring(made, price, {}), items, processes, stopped):
            if answer is None:
                raise click.Abort
            values.append(answer)
            step(len(values), len(items))
    return [values[number * (draws + 1) : (number + 1) * (draws + 1)] for number in range(len(made))]


def _answers(
    base: cases.Case, spec: plan_documents.PlanSpec, goal: goals.Goal, draws: int, running: Running
) -> Iterator[tuple[int | None, str]]:
    """Yield the number for the demand as recorded and a sentence, for each question."""
    if spec.grow:
        unit = purchases.unit(spec.grow)
        answer = searches.search(searches.Growing(base, goal, spec.grow), draws, *running)
        racks = f" (racks of {unit})" if unit > 1 else ""
        yield answer.recorded, f"{goal.words}: {answer.machines(spec.grow + racks)}"
    if spec.growth_percent:
        lasting = searches.Lasting(base, goal, spec.growth_percent / 100)
        answer = searches.search(lasting, draws, *running)
        yield answer.recorded, f"{goal.words}, at {spec.growth_percent:g} % a month: {_month(answer)}"


def _month(answer: searches.Answer) -> str:
    """Say when a goal is missed: for the demand as recorded, and for those redrawn."""
    if answer.recorded is None:
        until = "holds for ten years"
    elif not answer.recorded:
        until = "is missed already"
    else:
        today = datetime.datetime.now(datetime.UTC)
        month = today + datetime.timedelta(days=DAYS_A_MONTH * answer.recorded)
        until = f"holds until {month:%B %Y} ({units.counted(answer.recorded, 'month')})"
    if not answer.drawn:
        return until
    span = answer.span(f"more than {searches.MOST_MONTHS}")
    return f"{until} for the demand as recorded; for {len(answer.drawn)} redrawn demands it holds {span} months"


def _window(outage: plan_documents.Outage, fleet: fabrics.Fabric) -> faults.Maintenance:
    """Return an outage; a domain that the fleet does not have is refused with those that it has."""
    if outage.domain not in fleet.graph:
        domains = [domain for domain in fleet.graph if fleet.level(domain) != fabrics.NODE_LEVEL]
        listed = ", ".join(domains[:40])
        raise plan_documents.PlanError(
            "no such domain", field="outage", value=outage.domain, remedy=f"there are {listed}"
        )
    start, duration = cell_values.span(outage.start), cell_values.span(outage.duration)
    if start is None or not duration:
        remedy = "write DOMAIN@2d+12h"
        raise plan_documents.PlanError(
            "no time", field="outage", value=f"{outage.start}+{outage.duration}", remedy=remedy
        )
    return faults.Maintenance(outage.domain, start, duration)


def _spec(trace: str, given: dict[str, Any]) -> plan_documents.PlanSpec:
    """Make a plan of flags: the first of each is the base, every other one a case."""
    options = {
        "fleet": given["fleets_"],
        "load": given["loads"],
        "quota": given["quotas"],
        "queue": given["queues"],
        "least_bandwidth": given["bandwidths"],
        "patience_s": given["patiences"],
        "policy": given["names"],
        "faults": given["broken"],
    }
    base = {field: values[0] for field, values in options.items() if values}
    columns = [
        (WORDS[field].format(value) if field in WORDS else Path(str(value)).stem, {field: value})
        for field, values in options.items()
        for value in values[1:]
    ]
    columns += [(words, {"add": purchases.parse(words)}) for words in given["add"]]
    columns += [(f"without {words.partition('@')[0]}", {"outages": (_outage(words),)}) for words in given["outages"]]
    goal = {"goal": given["goal"], "grow": given["grow"], "growth_percent": given["growth"], "price": given["price"]}
    listed = tuple(plan_documents.Case(name=name[:40], **change) for name, change in columns)
    return plan_documents.PlanSpec(trace=trace, cases=listed, preempt=given["preempt"], **goal, **base)


def _outage(words: str) -> plan_documents.Outage:
    domain, _, times = words.partition("@")
    start, _, duration = times.partition("+")
    return plan_documents.Outage(domain=domain, start=start or "0s", duration=duration or "1d")


def _as_json(
    sentences: Sequence[str], made: Sequence[cases.Case], values: Sequence[Sequence[dict[str, float]]]
) -> dict[str, Any]:
    """Return everything for programs; infinite times are null."""
    finite = [
        [{name: value if np.isfinite(value) else None for name, value in draw.items()} for draw in each]
        for each in values
    ]
    columns = {case.name: {"recorded": each[0], "draws": each[1:]} for case, each in zip(made, finite, strict=True)}
    return {"answers": list(sentences), "cases": columns}
