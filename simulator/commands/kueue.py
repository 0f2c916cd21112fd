"""``muster-sim kueue``: simulates which workloads Kueue admits, and in which order."""

import math
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click

from scheduler.common import lazy_imports
from simulator.commands import console

with lazy_imports.deferred():
    from scheduler.controller.messages import refusal_messages
    from simulator import scenario
    from simulator.fleet import fleets
    from simulator.planning.kueue import admissions, device_places, documents, fleet_levels, objects, timelines
    from simulator.report import sheet, units
    from simulator.trace import caveats, cell_values

GIB = 1 << 30


@click.command()
@click.argument("files", nargs=-1, required=True, type=click.Path(path_type=Path))
@click.option(
    "--fleet",
    help=(
        "Cluster on whose devices admitted workloads are placed: a preset, a Fleet document, a node list or a "
        "cluster dump."
    ),
)
@click.option(
    "--lasts",
    default="",
    help="Run time of workloads that do not declare one, such as 2h. By default they run forever.",
)
@click.option(
    "--fair-sharing",
    is_flag=True,
    help="Enable Kueue's fair sharing. Not needed if FILES contain a Kueue Configuration with fairSharing.",
)
@console.json_option
def command(files: tuple[Path, ...], fleet: str | None, lasts: str, fair_sharing: bool, as_json: bool) -> None:
    """Simulate how Kueue admits the workloads in FILES: order, flavors and preemptions.

    FILES have ClusterQueues, Cohorts, ResourceFlavors and LocalQueues, and Workloads or Jobs, as YAML or from kubectl. Change
    a quota, a policy or a workload to see its effect, in place or in another file: a later document of an object replaces
    the earlier one. Workloads that have quota already keep it at first.

    \b
    kubectl get clusterqueues,cohorts,resourceflavors,topologies.kueue.x-k8s.io -o yaml > queues.yaml
    kubectl get localqueues,workloads.kueue.x-k8s.io,limitranges -A -o yaml > workloads.yaml
    kubectl get workloadpriorityclasses,priorityclasses,runtimeclasses -o yaml > classes.yaml
    kubectl get configmap kueue-manager-config -n kueue-system -o yaml > config.yaml
    muster-sim kueue queues.yaml workloads.yaml classes.yaml --fleet fleet.yaml
    muster-sim kueue queues.yaml config.yaml jobs.yaml --lasts 1h
    """
    run_s = cell_values.span(lasts) if lasts else math.inf
    if not run_s:
        console.refuse(f"--lasts: no time, got {lasts!r}; write it like 2h or 30min")
    setup = timelines.lasting(documents.read(list(files)), run_s)
    labels = fleet_levels.labels_of(setup)
    machines = fleets.read(fleet, level_labels=labels) if fleet else None
    places = device_places.DevicePlaces(machines, setup.flavors, labels) if machines else None
    made = timelines.Timeline(admissions.Scheduler(setup, fair_sharing, places), places)
    with scenario.interruptible() as stopped:
        made.run(setup.workloads, stopped)
        if stopped():
            raise click.Abort
    notes = [*setup.notes, *(fleets.notes(machines) if machines else ()), *_unchecked(setup, places)]
    if as_json:
        console.put_json(_as_json(made))
        console.note(notes)
        return
    click.echo(answer(made, setup))
    console.show([_happenings(made), _waiting(made), _quotas(made)])
    console.note(notes)


def _unchecked(setup: objects.Setup, places: device_places.DevicePlaces | None) -> Iterator[str]:
    """Yield what of the pods' topology requests could not be looked at."""
    if places is not None:
        yield from places.levels.notes()
        yield from caveats.assumed_products(places.products)
        return
    names = [each.name for each in setup.workloads if any(pods.levels for pods in each.pod_sets)]
    if names:
        yield f"whether the nodes have capacity in one domain for {units.listing(names)} shows only with --fleet"


def answer(made: timelines.Timeline, setup: objects.Setup) -> str:
    """Return the result in a sentence."""
    names = {happening.admitted.workload.name for happening in made.happenings if happening.what == "admitted"}
    asked = {workload.name for workload in setup.workloads}
    words = f"{len(names & asked)} of {len(asked)} waiting workloads get quota"
    evicted = {happening.admitted.workload.name for happening in made.happenings if happening.what == "evicted"}
    if evicted:
        words += f", {len(evicted)} {'is' if len(evicted) == 1 else 'are'} evicted"
    if lacking := len(made.without_devices):
        words += f"; {lacking} {'has' if lacking == 1 else 'have'} quota but no devices"
    return f"{words}."


def _happenings(made: timelines.Timeline) -> sheet.Sheet:
    """Return the table of what happens, in order."""
    rows = []
    for each in made.happenings:
        workload = each.admitted.workload
        flavors = sorted({flavor for own in each.admitted.flavors for flavor in own.values()})
        if each.what == "admitted":
            said = ", ".join(flavors)
        elif each.for_whom:
            said = f"for {each.for_whom}"
        else:
            said = ""
        rows.append((units.duration(each.time_s), each.what, workload.name, workload.queue, said, _place(made, each)))
    head = "time|<what|<workload|<ClusterQueue|<flavors"
    if made.places is None:
        return sheet.sheet("In this order", head, [row[:-1] for row in rows])
    return sheet.sheet("In this order", f"{head}|<nodes", rows)


def _place(made: timelines.Timeline, happening: timelines.Happening) -> str:
    """Return the nodes that a workload got, or why it got none."""
    name = happening.admitted.workload.name
    if happening.what != "admitted":
        return ""
    if name in made.without_devices:
        return f"none: {made.without_devices[name]}"
    return units.listing(list(happening.nodes))


def _waiting(made: timelines.Timeline) -> sheet.Sheet:
    rows = [(name, why) for name, why in made.waiting().items()]
    return sheet.sheet("Without quota at the end", "<workload|<why", rows)


def _quotas(made: timelines.Timeline) -> sheet.Sheet:
    """Return what each ClusterQueue uses at the end, and what is used of quotas that Cohorts have themselves."""
    queues = [pending_queue.node for pending_queue in made.scheduler.pending_queues.values()]
    cohorts = {id(node): node for queue in queues for node in queue.above()}
    rows = []
    for node in (*queues, *cohorts.values()):
        name = node.name if node.queue else f"Cohort {node.name}"
        for (flavor, resource), quota in node.quotas.items():
            used = node.own_usage((flavor, resource))
            borrowed = max(0, used - quota.nominal)
            amounts = (_amount(resource, value) for value in (used, quota.nominal, borrowed))
            rows.append((name, flavor, resource, *amounts))
    return sheet.sheet("Quotas at the end", "<ClusterQueue|<flavor|<resource|used|nominal|borrowed", rows)


def _amount(resource: str, value: int) -> str:
    """Write an amount in the unit that people use for it."""
    if resource == "cpu":
        return f"{value / 1000:g}"
    return f"{value / GIB:.4g} GiB" if resource in ("memory", "ephemeral-storage") else f"{value:g}"


def _as_json(made: timelines.Timeline) -> dict[str, Any]:
    """Return everything for programs."""
    return {
        "happenings": [
            {
                "time_s": each.time_s,
                "what": each.what,
                "workload": each.admitted.workload.name,
                "cluster_queue": each.admitted.workload.queue,
                "flavors": [dict(own) for own in each.admitted.flavors],
                "pods": list(each.admitted.counts),
                "for": each.for_whom,
                "nodes": list(each.nodes),
            }
            for each in made.happenings
        ],
        "without_quota": made.waiting(),
        "without_devices": {name: refusal_messages.summary(why) for name, why in made.without_devices.items()},
    }
