"""When nodes come and go, the machine and its log touch only those nodes, and decide as if they had rebuilt everything."""

import functools
import tempfile
import zlib
from dataclasses import FrozenInstanceError, fields, replace
from pathlib import Path
from unittest import mock

import numpy as np
import pytest
from hypothesis import given, settings, strategies

from scheduler.core.gang import decision_machine, events
from scheduler.core.model import fabrics, gangs, requests
from scheduler.core.model.machine_models import catalog
from scheduler.core.placement import scorings
from scheduler.core.snapshot import snapshots, topologies
from scheduler.inputs import policies
from scheduler.record import fleet_files, journals, ledger, logs, replays

POLICY = policies.load("muster")
DISK = "ephemeral-storage"


@functools.cache
def machine_of(name, gpus, cpus):
    built = catalog.build_node_of_model("l40s-8", name)
    return replace(built, gpus=built.gpus[:gpus], cpu_milli=1000 * cpus, resources=((DISK, 10),))


def scoring_of(nodes):
    machines = {name: machine_of(name, gpus, cpus) for name, (gpus, cpus, _) in sorted(nodes.items())}
    paths = {name: (rack,) for name, (_, _, rack) in nodes.items()}
    return scorings.compile_scoring(
        POLICY, topologies.compile_topology(fabrics.build_from_domain_paths(machines, paths, ["rack"]))
    )


def submitted(name, pods, gpus):
    pod = requests.PodRequest(cpu_milli=2000, gpus=gpus, resources=((DISK, 1),))
    return events.GangSubmitted(gangs.Gang(name, (gangs.Role("worker", pods, pod),)))


def occupied(holder, node, mask, cpus):
    return events.Occupied(holder, node, snapshots.Grant(0, mask, snapshots.FULL if mask else 0, 1000 * cpus))


FIRST = {f"n{number}": (8, 16, "r0" if number < 4 else "r1") for number in range(1, 7)}
NODES, GANGS = strategies.sampled_from([f"n{number}" for number in range(8)]), strategies.sampled_from("abcd")
HOLDERS = strategies.sampled_from(["pod/x", "pod/y", "pod/z"])
NODE = strategies.tuples(
    strategies.sampled_from([8, 4]), strategies.sampled_from([16, 6]), strategies.sampled_from(["r0", "r1", "r2", ""])
)
STEPS = strategies.one_of(
    strategies.tuples(NODES, NODE),
    strategies.tuples(NODES, strategies.none()),
    strategies.builds(submitted, GANGS, strategies.integers(1, 4), strategies.sampled_from([2, 4, 8])),
    strategies.builds(
        occupied, HOLDERS, NODES, strategies.sampled_from([0, 1, 0b11000000]), strategies.sampled_from([1, 10])
    ),
    strategies.builds(events.Bound, GANGS)
    | strategies.builds(events.GangFinished, GANGS)
    | strategies.builds(events.Vacated, HOLDERS),
    strategies.builds(events.NodeCordoned, NODES)
    | strategies.builds(events.DeviceFailed, NODES, strategies.sampled_from([0, 7])),
)


def events_of(steps):
    nodes = dict(FIRST)
    for step in (submitted("a", 3, 8), events.Bound("a"), submitted("b", 3, 2), *steps):
        if isinstance(step, tuple):
            nodes = {name: node for name, node in (nodes | dict([step])).items() if node}
            yield events.TopologyChanged(scoring_of(nodes))
        else:
            yield step


@settings(max_examples=40)
@given(strategies.lists(STEPS, min_size=5, max_size=15))
def test_the_machine_decides_as_one_that_takes_everything_again(steps):
    quick, thorough = (decision_machine.Machine(scoring_of(FIRST)) for _ in range(2))
    for now, event in enumerate(events_of(steps)):
        done = quick.handle(event, now)
        with mock.patch.object(
            topologies, "previous_rows_of_unchanged_nodes", lambda _, machines: np.full(len(machines), -1)
        ):
            assert done == thorough.handle(event, now)
        quick.check_invariants()
        snapshots.check_same_occupancy(quick.snapshot, thorough.snapshot)
        for row in range(len(quick.snapshot.up)):
            assert (
                len({tuple(each.gang.name for each in one.placed_gangs.on_node(row)) for one in (quick, thorough)}) == 1
            )


def test_a_grant_on_another_row_is_a_frozen_grant_with_every_field():
    grant = snapshots.Grant(*range(len(fields(snapshots.Grant))))
    assert grant.copy_for_node(99) == replace(grant, node=99)
    with pytest.raises(FrozenInstanceError):
        grant.copy_for_node(99).mask = 0


def logged(folder, steps):
    """Write a log, and return its fleets."""
    journal = journals.Journal(decision_machine.Machine(scoring_of(FIRST)), folder, "term")
    every = list(events_of(steps))
    for now, event in enumerate(every):
        journal.handle(event, float(now))
    journal.close()
    return [event.scoring.topology for event in every if isinstance(event, events.TopologyChanged)]


@settings(max_examples=10)
@given(strategies.lists(STEPS, min_size=5, max_size=15))
def test_a_log_has_every_fleet_whole_and_replays_to_the_byte(steps):
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        fleets = logged(folder, steps)
        named = [entry.fleet for entry in logs.open_log(folder).entries() if entry.fleet]
        assert [journals.read_fleet(folder, each) for each in named] == list(map(fleet_files.dump, fleets))
        assert replays.replay(folder).difference is None


def machines_written(folder):
    names = journals.names_path(folder, "term").read_text().split()
    files = (zlib.decompress(journals.packed_path(folder, name).read_bytes()) for name in names)
    return [data.count(b'"max_pods"') for data in files]


def test_one_node_is_written_alone_until_the_differences_are_as_large_as_the_fleet(tmp_path):
    logged(tmp_path, [("n0", (8, 16, "r2")), ("n1", None), *(("n2", (8, cpus, "r0")) for cpus in range(20, 25))])
    assert machines_written(tmp_path) == [6, 1, 0, 1, 1, 1, 6, 1]
    assert not list(ledger.check(logs.open_log(tmp_path)))


def test_a_difference_without_its_base_is_named(tmp_path):
    logged(tmp_path, [("n0", (8, 16, "r2"))])
    base, difference = journals.names_path(tmp_path, "term").read_text().split()
    journals.packed_path(tmp_path, base).unlink()
    with pytest.raises(OSError, match=base):
        journals.read_fleet(tmp_path, difference)
