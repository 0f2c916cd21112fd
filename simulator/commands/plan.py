"""``muster-sim plan``: compares what-if cases, and finds the number of machines that meets a goal."""

from __future__ import annotations

import collections
import functools
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import click

from scheduler.common import lazy_imports
from simulator import workers
from simulator.commands import console, inputs, saved_records

with lazy_imports.deferred():
    import numpy as np

    from scheduler.core.model import fabrics
    from scheduler.inputs import policies
    from simulator import defaults, faults, scenario, settings, whole_files
    from simulator.collectives import runtimes
    from simulator.commands import replay, slow_paths
    from simulator.fleet import fleets
    from simulator.observed import saved_clusters
    from simulator.planning import (
        calibrations,
        cases,
        deciding_submissions,
        demands,
        goals,
        machine_terms,
        mixes,
        plan_answers,
        plan_documents,
        plan_pages,
        purchase_limits,
        purchases,
        quota_proposals,
        searches,
        tables,
        unstartable_jobs,
    )
    from simulator.report import page, results, sheet, units
    from simulator.trace import cell_values, jobs, pods, samples, submissions, synthetic

DAYS_A_MONTH = 30.44

WORDS = {
    "load": "load {:g}",
    "least_bandwidth": "bandwidth {} %",
    "patience_s": "patience {:g} s",
    "reservation_idle_percent": "idle {:g} %",
}
"""Names of columns by the field that is different; others are called after the file or the name."""

FITTED = "fitted"
"""Instead of a queue mode: the one that fits the recorded starts best."""

CHANGING_NODES = "the number of usable nodes changed during the record; the calibration uses the nodes of each moment"

TERM = re.compile(r"\s*(?:(?P<machine>[^=]*[^=\s])\s*=\s*)?(?P<number>(?:\d+\.?\d*|\.\d+)(?:[eE][-+]?\d+)?)\s*")


def runtime_options(default: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Return a decorator that adds how a trace is read, and how long its jobs run."""
    help_ = "How run time follows placement: none, collectives (slower)."
    runtime = click.option("--runtime", default=default, show_default=True, help=help_)
    return functools.partial(inputs.with_options, (runtime, inputs.RECORDED_ON, *inputs.READING))


HELP_GROUPS = {
    "Cluster and demand": ("--fleet", "--add", "--load", "--faults", "--outage"),
    "Goal": ("--goal", "--grow", "--growth", "--draws"),
    "Speed, cost and power": ("--speed", "--price", "--power", "--energy-price", "--max-power"),
    "Scheduling rules": (
        *("--queue", "--least-bandwidth", "--patience", "--reservation-idle-percent", "--policy", "--target"),
        *("--quota", "--propose-quotas", "--preempt", "--charge", "--fair-share-after-s"),
    ),
    "Reading the input": (
        *("--runtime", "--recorded-on", "--rack-nodes", "--gpus-per-pod", "--columns", "--processors-per-gpu"),
        *("--any-gpu-model", "--head"),
    ),
}
"""The sections of ``--help``. An option is found by any of its names; all others come last."""


class _GroupedHelp(click.Command):
    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        last = "Output and other options"
        sections: dict[str, list[tuple[str, str]]] = {heading: [] for heading in (*HELP_GROUPS, last)}
        for option in self.get_params(ctx):
            if isinstance(option, click.Option) and (record := option.get_help_record(ctx)):
                own = (heading for heading, flags in HELP_GROUPS.items() if set(flags) & set(option.opts))
                sections[next(own, last)].append(record)
        for heading, records in sections.items():
            with formatter.section(heading):
                formatter.write_dl(records)


@click.command(cls=_GroupedHelp)
@saved_records.argument
@click.option(
    "--fleet",
    "fleets_",
    multiple=True,
    help="Cluster to simulate: a preset, a Fleet document, a node list or a cluster dump. Each value adds a column.",
)
@click.option(
    "--add",
    multiple=True,
    metavar="MACHINE=N",
    help="Add N machines of this model to the fleet. Each value adds a column.",
)
@click.option(
    "--load",
    "loads",
    multiple=True,
    type=float,
    help="Factor by which the number of jobs is multiplied. Each value adds a column.",
)
@click.option(
    "--quotas",
    "--quota",
    "quotas",
    multiple=True,
    help="File with Tenant objects or a Quotas document. Each value adds a column.",
)
@click.option(
    "--queue",
    "queues",
    multiple=True,
    type=click.Choice([*inputs.QUEUES.choices, FITTED]),
    help=(
        f"Queue mode: which jobs may start before the head of the queue. Each value adds a column. {FITTED} is the "
        f"mode that fits the recorded starts best, or skip without them. {inputs.LIVE_QUEUE}"
    ),
)
@click.option(
    "--least-bandwidth",
    "bandwidths",
    multiple=True,
    type=inputs.PERCENT,
    show_default=inputs.LIVE_BANDWIDTH,
    help=f"{inputs.BANDWIDTH_HELP} Each value adds a column.",
)
@click.option(
    "--patience-s",
    "--patience",
    "patiences",
    multiple=True,
    type=inputs.SECONDS,
    help=f"{inputs.PATIENCE_HELP} Each value adds a column.",
)
@click.option(
    "--reservation-idle-percent",
    "idle_percents",
    multiple=True,
    type=inputs.IDLE_PERCENT,
    show_default=f"{inputs.LIVE['reservation_idle_percent'].default:g}",
    help=f"{inputs.IDLE_HELP} Each value adds a column.",
)
@click.option(
    "--policy",
    "names",
    multiple=True,
    help="Scoring policy: a built-in name or a ScoringPolicy file. Each value adds a column.",
)
@click.option(
    "--target",
    "targets",
    multiple=True,
    show_default=inputs.LEARNED,
    help=f"{inputs.TARGET_HELP} Each value adds a column.",
)
@click.option(
    "--faults",
    "broken",
    multiple=True,
    help="Faults document with failure rates and repair times. Each value adds a column.",
)
@click.option(
    "--outage",
    "outages",
    multiple=True,
    metavar="DOMAIN@START+DURATION",
    help="Take a domain offline at START for DURATION. Each value adds a column.",
)
@click.option(
    "--goal",
    default="",
    help='Target to meet, such as "wait p90 of 64 GPUs < 30min". "wait p90 by submission < 1h" counts a job array once,'
    ' and "by GPU-hours" weighs each job by its work.',
)
@click.option(
    "--grow",
    multiple=True,
    metavar="MACHINE",
    help="Find how many machines of this model meet the goal. If repeated, find the cheapest mix.",
)
@click.option(
    "--growth",
    type=float,
    default=0.0,
    help="Monthly growth of the number of jobs, in percent. Shows when the goal is no longer met.",
)
@click.option(
    "--speed",
    multiple=True,
    metavar="MACHINE=N",
    help="Speed of one GPU of a machine model, relative to the current GPUs (1).",
)
@click.option(
    "--price", multiple=True, metavar="[MACHINE=]N", help="Cost per GPU-hour, for one machine model or for all."
)
@click.option("--power", multiple=True, metavar="MACHINE=KW", help="Power draw of one machine of this model, in kW.")
@click.option("--energy-price", type=click.FloatRange(0), default=0.0, help="Cost of energy per kWh.")
@click.option(
    "--max-power",
    type=click.FloatRange(0),
    default=0.0,
    metavar="KW",
    help="Maximum total power of the machines that --grow adds, in kW.",
)
@click.option("--propose-quotas", is_flag=True, help="Add a column with quotas in proportion to the tenants' use.")
@click.option("--out", type=click.Path(path_type=Path), help="Directory for the report and the figures.")
@click.option(
    "--draws",
    type=click.IntRange(0, 1000),
    default=10,
    show_default=True,
    help="Number of times the trace is resampled to estimate the uncertainty.",
)
@runtime_options("none")
@inputs.PREEMPT
@inputs.FAIR_SHARE_AFTER
@inputs.CHARGE
@console.workers_option
@console.json_option
def command(trace: str, workers: workers.Processes, as_json: bool, out: Path | None, **given: Any) -> None:
    """Plan capacity from TRACE, which is a file of jobs, a saved record or a Plan document.

    If the trace has recorded starts, the plan first compares them with its replay, and says whether it can be trusted.

    The first column uses the first value of each option. Every further fleet, load, quota, queue rule, policy and outage is
    a column in which only that is different. Brackets show how the result varies when the trace's weeks are resampled.

    \b
    muster-sim plan jobs.csv --fleet fleet.yaml --load 1 --load 1.4
    muster-sim plan jobs.csv --fleet fleet.yaml --goal "wait p90 < 1h" --grow hgx-h100 --grow hgx-b200 \
        --speed hgx-b200=2 --price hgx-h100=2.5 --price hgx-b200=4
    muster-sim plan jobs.csv --fleet fleet.yaml --goal "wait p90 of 64 GPUs < 30min" --grow hgx-h100
    muster-sim plan jobs.csv --fleet fleet.yaml --goal "wait p90 by submission < 1h" --growth 3
    """
    path = Path(trace)
    spec = plan_documents.read(path) if plan_documents.is_plan(path) else _spec(trace, given)
    goal = goals.parse(spec.goal) if spec.goal else None
    if (spec.kinds or spec.growth_percent) and goal is None:
        console.refuse('--grow and --growth need a --goal, such as "wait p90 by submission < 1h"')
    planner = _Planner(Reading(spec, given), goal)
    names = [*results.REPORT, *[results.QUOTAS] * spec.propose_quotas]
    target = results.output_folder(out, names, console.input_files(spec.model_dump())) if out else None
    workers = planner.prepare(workers, with_report=out is not None)
    with scenario.interruptible() as stopped:
        running = (workers, stopped)
        answered = planner.answer(running)
        if target:
            if cases.FAST_JOBS * cases.OFTEN < len(planner.made[0].trace) <= plan_pages.MAP_JOBS:
                console.note(["the map of the report needs one replay in the engine, up to a minute"])
            with target.writing() as folder:
                write(folder, planner.question, answered, running)
                if spec.propose_quotas:
                    whole_files.write_text(folder / results.QUOTAS, quota_proposals.document(planner.proposed))
        if stopped():
            raise click.Abort
    sentences, table, result = answered
    if as_json:
        console.put_json(result)
        return
    opening = planner.calibration.sentences() if planner.calibration else []
    if planner.calibration:
        click.echo("\n".join(opening))
        console.show([planner.calibration.table()])
        click.echo()
    click.echo("\n".join(sentences[len(opening) :]))
    console.assumptions(result["assumptions"])
    console.show([table])
    if out:
        click.echo(f"{out / 'report.html'}", err=True)


def write(
    folder: Path,
    question: plan_pages.Question,
    answered: tuple[list[str], sheet.Sheet, dict[str, Any]],
    running: Running,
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
    """Loads the files that a plan's cases name. It reads the trace for each fleet, so that its pods fit the machines.

    Parameters
    ----------
    given : mapping of str to Any
        The options of `runtime_options`.
    """

    spec: plan_documents.PlanSpec
    given: Mapping[str, Any]
    _traces: dict[pods.PodSize, jobs.Trace] = field(default_factory=dict)

    def case(self, name: str, own: plan_documents.Settings) -> cases.Case:
        """Return one column: its own settings, then those of the plan."""
        base = self.spec

        def chosen(setting: str, default: Any = None) -> Any:
            value = getattr(own, setting)
            value = getattr(base, setting) if value in (None, (), {}) else value
            return default if value in (None, (), {}) else value

        source = chosen("fleet")
        if source is None:
            console.refuse("--fleet: name the fleet: a preset, a file or a dump")
        fleet = purchases.with_machines(fleets.read(source, rack_nodes=self.given["rack_nodes"]), chosen("add", {}))
        quota, broken = chosen("quota"), chosen("faults")
        quotas, tenants = inputs.read_tenants(Path(quota) if quota else None, fleet)
        trace = self.trace(fleet, list(chosen("add", {})))
        inputs.refuse_without_quota(trace, quotas, tenants)
        ignored = settings.quota_notes(Path(quota)) if quota else []
        failing = settings.broken(Path(broken)) if broken else settings.eviction_costs(trace)
        windows = tuple(_window(outage, fleet, trace) for outage in chosen("outages", ()))
        policy, mode = saved_records.policy(chosen("policy", policies.DEFAULT)), chosen("queue")
        queue = defaults.queue(
            policy,
            defaults.PEER_MODE if mode == FITTED else mode,
            chosen("least_bandwidth"),
            chosen("patience_s"),
            preempt=chosen("preempt", False if mode == FITTED else None),  # As in the calibration.
            charge=chosen("charge", "requested" if mode == FITTED else None),
        )
        queue = replace(
            queue,
            fair_share_after_s=chosen("fair_share_after_s", queue.fair_share_after_s),
            reservation_idle_percent=chosen("reservation_idle_percent", queue.reservation_idle_percent),
        )
        target = chosen("target", inputs.LEARNED)
        mix_of = inputs.read_target(target)
        ignored += [f"--target: {note}" for note in (mix_of.notes if mix_of else ())]
        return cases.Case(
            name=name,
            trace=trace,
            fleet=fleet,
            policy=policy,
            queue=replace(queue, quotas=quotas, tenants=tenants),
            knows_mix=target not in (inputs.LEARNED, "none"),
            learns=target == inputs.LEARNED,
            mix_of=mix_of,
            broken=replace(failing, maintenance=(*failing.maintenance, *windows)),
            runtime=runtimes.by_name(self.given["runtime"], self.given["recorded_on"]),
            load=chosen("load", 1.0),
            notes=(*trace.notes, *fleets.notes(fleet), *inputs.missing_gpus(trace, fleet), *ignored),
        )

    def trace(self, fleet: fabrics.Fabric, bought: Sequence[str] = ()) -> jobs.Trace:
        """Return the jobs, in pods that the fleet can hold, and each kind of machine that is bought."""
        size = pods.of_fleet(fleet.nodes(), self.given["gpus_per_pod"] or 0)
        offered = pods.of_fleet(map(purchases.sample, self.spec.kinds))
        size = replace(
            size,
            gpus_per_node=min([size.gpus_per_node, *map(purchases.gpus, bought)]),
            cpu_milli=min(size.cpu_milli, offered.cpu_milli),
            memory_mib=min(size.memory_mib, offered.memory_mib),
        )
        if size not in self._traces:
            self._traces[size] = self._read(size, fleet)
        return self._traces[size]

    def _read(self, size: pods.PodSize, fleet: fabrics.Fabric) -> jobs.Trace:
        path = Path(self.spec.trace)
        if inputs.is_workload(path) or (self.spec.trace == "demo" and not path.exists()):
            drawn = samples.demo() if self.spec.trace == "demo" else synthetic.read(path)
            trace = synthetic.generate(drawn, np.random.default_rng(0))
        else:
            given = {name: self.given[name] for name in ("columns", "processors_per_gpu", "any_gpu_model")}
            trace = saved_clusters.read_trace(path, inputs.trace_options(**given, size=size), fleet)
        trace = trace.head(self.given["head"]) if self.given["head"] else trace
        return demands.cut(submissions.numbered(trace), size.gpus_per_node)


@dataclass(slots=True, eq=False)
class Measuring:
    """Replays a case on one resampled demand, and returns its figures. Each process prepares a case only once."""

    columns: Sequence[cases.Case]
    price: float
    ready: dict[int, cases.Ready]
    extras: tables.Extras = field(default_factory=lambda: tables.Extras())

    def __call__(self, item: tuple[int, int], stopped: workers.Stopped) -> dict[str, float] | None:
        """Return the figures of a case, by number, and a seed."""
        number, seed = item
        if number not in self.ready:
            self.ready = {number: cases.Ready(self.columns[number], cases.OFTEN)}
        result = self.ready[number].run(seed, stopped)
        if result is None:
            return None
        rows = tables.rows(self.columns[0].trace, self.price, self.extras)
        return {row.name: row.value(result) for row in rows} | tables.mean_waits(result)


def _values(measuring: Measuring, draws: int, running: Running) -> list[list[dict[str, float]]]:
    """Return the figures of every case and draw."""
    (processes, stopped), made = running, measuring.columns
    items = [(number, seed) for number in range(len(made)) for seed in range(draws + 1)]
    values: list[dict[str, float]] = []
    with replay.progress("plan", "replays") as step:
        for answer in workers.answers(measuring, items, processes, stopped):
            if answer is None:
                raise click.Abort
            values.append(answer)
            step(len(values), len(items))
    return [values[number * (draws + 1) : (number + 1) * (draws + 1)] for number in range(len(made))]


class _Planner:
    """Reads the cases of a plan, then calibrates, searches and measures; purchases that it finds become cases too."""

    def __init__(self, reading: Reading, goal: goals.Goal | None) -> None:
        self.reading, self.spec, self.goal = reading, reading.spec, goal
        spec = reading.spec
        made = [reading.case("today", spec), *(reading.case(case.name, case) for case in spec.cases)]
        clusters, stated = [case.fleet for case in made], defaults.run_time(case.policy for case in made)
        terms = machine_terms.of_plan(spec, clusters).with_run_time(stated, *clusters)
        self.made = [replace(case, terms=terms) for case in made]
        today = self.made[0]
        self.traces = {kind: reading.trace(today.fleet, [kind]) for kind in spec.kinds}
        self.notes = list(dict.fromkeys(note for case in made for note in case.notes))
        console.note(self.notes)
        if goal:
            goals.check(goal, today.trace)
        self.proposed = quota_proposals.proposed(today.trace, machine_terms.models(today.fleet).total())
        if spec.propose_quotas:
            self.made.append(
                replace(today, name=quota_proposals.NAME, queue=replace(today.queue, quotas=self.proposed, tenants=()))
            )
        self.draws: int = reading.given["draws"] if demands.block_s(today.trace) else 0
        self.calibration: calibrations.Calibration | None = None
        self.deciding: deciding_submissions.Deciding | None = None
        self.fits_queue = any(each.queue == FITTED for each in (spec, *spec.cases))
        self.question = plan_pages.Question(today, goal, "", None, self.draws)

    def answer(self, running: Running) -> tuple[list[str], sheet.Sheet, dict[str, Any]]:
        """Return the sentences, the table, and everything for programs."""
        sentences = self._calibrate(running)
        today, spec, goal = self.made[0], self.spec, self.goal
        shop, others = mixes.Shop(today, self.traces), self.made[1:]
        found = self._mix(shop, goal, running) if goal and (len(spec.kinds) > 1 or spec.max_power_kw) else None
        searched = [self._machines(shop, goal, running)] if goal and spec.kinds and not found else []
        searched += self._held_fixed(shop, goal, found, others, running) if goal and spec.kinds else []
        searched += [self._month(goal, running)] if goal and spec.growth_percent else []
        lost = any(case.broken.any or (case.queue.preempt and case.may_have_victims) for case in self.made)
        extras = tables.Extras(goal, lost, bool(today.terms.power_kw))
        rows = tables.rows(today.trace, today.terms.usual_price, extras)
        values = _values(Measuring(self.made, today.terms.usual_price, {}, extras), self.draws, running)
        by_name = {case.name: own for case, own in zip(self.made, values, strict=True)}
        if goal and found:
            searched.insert(0, plan_answers.of_mix(shop, goal, found, by_name[shop.case(found.best or {}).name]))
        said = plan_answers.of_cases(self.made, rows, values)
        if goal and not searched:
            said.insert(0, plan_answers.of_goal(goal, by_name))
        answers = [*searched, *said[bool(searched) :]]
        stuck = unstartable_jobs.of_cases(self.made, [own[0][tables.NEVER] for own in values], goal, running[1])
        sentences += [*answers[:1], *stuck, *answers[1:], *plan_answers.of_backlog(today.trace)]
        if spec.propose_quotas:
            shares = units.listing([f"{quota.tenant} {quota.nominal}" for quota in self.proposed], 10)
            sentences.append(
                f"The proposed quotas guarantee GPUs by recorded use ({shares}), and allow borrowing the rest."
            )
        assumptions = plan_answers.assumptions(self.made, spec)
        grounds = (
            page.Section("Calibration", (self.calibration.table(),) if self.calibration else ()),
            page.Section("Assumptions", tuple(map(page.Paragraph, (*assumptions, *self.notes)))),
        )
        self.question = replace(self.question, case=today, grounds=grounds)
        calibration = self.calibration.as_json() if self.calibration else None
        result = {"calibration": calibration, "assumptions": assumptions, "notes": self.notes}
        result |= {"purchase": found.best} if found else {}
        result |= {"decided_by": self.deciding.as_json() if self.deciding else None} if spec.kinds else {}
        table = tables.table(rows, [case.name for case in self.made], values)
        return sentences, table, _as_json(sentences, self.made, values) | result

    def prepare(self, processes: workers.Processes, with_report: bool) -> workers.Processes:
        """Choose between the engine and compiled code by the replays to come, and return the processes for them."""
        today, demands_, kinds = self.made[0], 1 + self.draws, len(self.traces)
        search = searches.FIRST_REPLAYS + searches.NEAR_REPLAYS * self.draws
        own = demands_ * (1 + searches.POINTS * with_report) + search * bool(self.spec.growth_percent)
        free = None if self.fits_queue else calibrations.without_quotas(today)
        own += len(calibrations.RULES) * (today.trace.recorded_wait_s is not None and not free)
        work = [(today, own), *((case, demands_ + searches.FIRST_REPLAYS * kinds) for case in self.made[1:])]
        if free:  # The replays with quotas that this saves take at least twice as long as others.
            work.append((free, 2 * len(calibrations.RULES)))
        for kind in self.traces:
            bought = mixes.Shop(today, self.traces).case({kind: purchases.unit(kind)})
            work.append((replace(bought, name=f"more {kind}"), search + demands_))
        with replay.progress("compiling", "loops") as step:
            compiles, processes = slow_paths.prepare(work, processes, step)
        self.made = [replace(case, compiles=compiles) for case in self.made]
        return processes

    def _calibrate(self, running: Running) -> list[str]:
        """Compare with the recorded starts. The cases whose queue is `FITTED` get the one that fits best."""
        if self.made[0].trace.recorded_wait_s is None:
            return []
        spec, today = self.spec, self.made[0]
        if spec.add:  # these machines were not there
            today = replace(self.reading, spec=spec.model_copy(update={"add": {}})).case(
                "today", plan_documents.Settings()
            )
        folder = saved_clusters.folder_of(Path(spec.trace))
        if folder and folder == Path(spec.fleet or "") and (history := saved_clusters.over_time(folder, today.trace)):
            fleet, absences = history
            broken = today.broken if today.broken.any else faults.NO_LOST_WORK  # The real jobs were not interrupted.
            today = replace(today, fleet=fleet, broken=replace(broken, maintenance=(*broken.maintenance, *absences)))
            self.notes.append(CHANGING_NODES)
            console.note([CHANGING_NODES])
        if spec.queue is None:  # of rules that fit equally well, Muster's is the least likely to have made the record
            plain = replace(today.queue, mode=defaults.PEER_MODE, least_bandwidth=0, patience_s=0.0)
            today = replace(today, queue=plain)
        # Another scheduler has probably made the trace. Muster's own record states both settings.
        recorded = replace(today.queue, preempt=bool(spec.preempt), charge_blocked_gpus=spec.charge == "blocked")
        today = replace(today, queue=recorded)
        with replay.progress("calibration", "rules") as step:
            calibrate = calibrations.calibrate if self.fits_queue else calibrations.calibrate_quickly
            self.calibration = calibrate(replace(today, compiles=self.made[0].compiles), running[1], step)
        if self.calibration is None:
            return []
        said, best = self.calibration.sentences(), self.calibration.best.rule
        modes = {case.name: case.queue for case in spec.cases}
        fitted = [case for case in self.made if (modes.get(case.name) or spec.queue) == FITTED]
        if fitted:
            self.made = [
                replace(case, queue=replace(case.queue, mode=best)) if case in fitted else case for case in self.made
            ]
        used = self.made[0].queue.mode
        if any(fit.rule == used and fit.error > self.calibration.best.error for fit in self.calibration.fits):
            if spec.queue is None:
                said.append(
                    f"This plan uses the default queue rule, {used}. To plan with {best}, add --queue {FITTED}."
                )
            elif spec.queue != FITTED:
                said.append(f"This plan uses {used} as asked, which fits the recorded waits less well.")
        return said

    def _add(self, case: cases.Case) -> None:
        if all(case.name != other.name for other in self.made):
            self.made.append(case)

    def _machines(self, shop: mixes.Shop, goal: goals.Goal, running: Running) -> str:
        """Find how many machines of one kind reach the goal."""
        [kind] = self.traces
        growing = searches.Growing(replace(shop.today, trace=self.traces[kind]), goal, kind, after=shop.case)
        with replay.progress("machines", "demands") as step:
            answer = searches.search(growing, self.draws, *running, step)
        self._add(shop.case({kind: answer.recorded or 0}))
        self.question = replace(self.question, grow=kind, answer=answer.recorded, growing=growing)
        racks = f" (racks of {unit})" if (unit := purchases.unit(kind)) > 1 else ""
        return f"{goal.words}: {answer.machines(kind + racks)}"

    def _mix(self, shop: mixes.Shop, goal: goals.Goal, running: Running) -> mixes.Cheapest:
        """Find the cheapest mix; it and the purchases of one model become cases."""
        with replay.progress("purchases", "replays") as step:
            found = mixes.Search(shop, goal, self.spec.max_power_kw, running[1], step).run()
        for bought in (found.best or {}, *({kind: count or 0} for kind, count in found.alone.items())):
            self._add(shop.case(bought))
        kind = next(iter(found.best or self.traces))
        growing = searches.Growing(replace(shop.today, trace=self.traces[kind]), goal, kind, after=shop.case)
        self.question = replace(self.question, grow=kind, answer=found.alone[kind], growing=growing)
        return found

    def _held_fixed(
        self,
        shop: mixes.Shop,
        goal: goals.Goal,
        found: mixes.Cheapest | None,
        others: list[cases.Case],
        running: Running,
    ) -> list[str]:
        """Name the submissions and limits that decide the purchase, and say what the other cases need."""
        alone = None if self.question.answer is None else {self.question.grow: self.question.answer}
        bought = found.best if found else alone
        shops = [
            mixes.Shop(case, {kind: self.reading.trace(case.fleet, [kind]) for kind in self.traces}) for case in others
        ]
        with replay.progress("limits", "replays") as step:
            search = mixes.Search(shop, goal, self.spec.max_power_kw, running[1], step)
            limits = [*purchase_limits.of_quotas(search, bought), *purchase_limits.of_power(search, bought)]
            if bought is not None or not limits:  # A limit that rules out every purchase is the cause, and no job is.
                self.deciding = deciding_submissions.find(search, bought)
            named = [self.deciding.sentence(goal)] if self.deciding else []
            return [*limits, *named, *purchase_limits.of_cases(search, shops)]

    def _month(self, goal: goals.Goal, running: Running) -> str:
        """Find the month in which growing demand misses the goal."""
        lasting = searches.Lasting(self.made[0], goal, self.spec.growth_percent / 100)
        with replay.progress("growth", "demands") as step:
            answer = searches.search(lasting, self.draws, *running, step)
        self.question = replace(self.question, lasting=lasting, month=answer.recorded)
        return f"{goal.words}, at {self.spec.growth_percent:g} % a month: {_when(lasting, answer)}"


def _when(lasting: searches.Lasting, answer: searches.Answer) -> str:
    """Say in which month after the end of the trace a goal is missed: for the demand as recorded, and for those redrawn."""
    trace, last = lasting.case.trace, lasting.last_month
    if answer.recorded is None:
        when = f"holds for the {units.counted(last, 'month')} that were tried"
    elif not answer.recorded:
        when = "is missed already"
    else:
        date = demands.date(trace, float(trace.submit_s[-1]) + answer.recorded * DAYS_A_MONTH * demands.DAY_S)
        when = f"is missed in month {answer.recorded} after the trace" + (f" ({date:%B %Y})" if date else "")
    if not answer.drawn:
        return when
    drawn = f"for {len(answer.drawn)} resampled demands it"
    if np.isinf(answer.drawn[0]):
        return f"{when} for the demand as recorded; {drawn} holds for {units.counted(last, 'month')}"
    return f"{when} for the demand as recorded; {drawn} is missed in month {answer.span(f'after {last}')}"


def _window(outage: plan_documents.Outage, fleet: fabrics.Fabric, trace: jobs.Trace) -> faults.Maintenance:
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
    first = float(trace.submit_s[0])
    return faults.Maintenance(outage.domain, start + (first if first > demands.DATED_S else 0.0), duration)


def _spec(trace: str, given: dict[str, Any]) -> plan_documents.PlanSpec:
    """Make a plan of flags: the first of each is the base, every other one a case."""
    options = {
        "fleet": given["fleets_"],
        "load": given["loads"],
        "quota": given["quotas"],
        "queue": given["queues"],
        "least_bandwidth": given["bandwidths"],
        "patience_s": given["patiences"],
        "reservation_idle_percent": given["idle_percents"],
        "policy": given["names"],
        "faults": given["broken"],
        "target": given["targets"],
    }
    base = {key: values[0] for key, values in options.items() if values}
    columns = [
        (WORDS[key].format(value) if key in WORDS else Path(str(value)).stem, {key: value})
        for key, values in options.items()
        for value in values[1:]
    ]
    columns += [(words, {"add": purchases.parse(words)}) for words in given["add"]]
    columns += [(f"without {words.partition('@')[0]}", {"outages": (_outage(words),)}) for words in given["outages"]]
    goal = {"goal": given["goal"], "grow": ",".join(given["grow"]), "growth_percent": given["growth"], **_terms(given)}
    listed = tuple(plan_documents.Case(name=name[:40], **change) for name, change in columns)
    flags = {name: given[name] for name in ("preempt", "propose_quotas", "fair_share_after_s", "charge")}
    return plan_documents.PlanSpec(trace=trace, cases=listed, **flags, **goal, **base)


def _terms(given: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields of a plan for the flags about speed, price and power."""
    machines: dict[str, dict[str, float]] = collections.defaultdict(dict)
    for flag, name in (("speed", "speed"), ("price", "price"), ("power", "power_kw")):
        for words in given[flag]:
            match = TERM.fullmatch(words)
            if match is None or not (match["machine"] or flag == "price"):
                console.refuse(f"--{flag} {words}: not a machine and a number; write --{flag} hgx-h100=2.5")
            machines[match["machine"] or ""][name] = float(match["number"])
    price = machines.pop("", {}).get("price", 0.0)
    terms = {machine: plan_documents.MachineTerms(**own) for machine, own in machines.items()}
    return {
        "price": price,
        "machines": terms,
        "energy_price": given["energy_price"],
        "max_power_kw": given["max_power"],
    }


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
