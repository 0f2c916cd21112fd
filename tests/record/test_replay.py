"""What was written down is decided again, byte for byte."""

import random
import zlib
from dataclasses import replace
from importlib import metadata
from pathlib import Path

import msgspec
import pytest

from scheduler.core.gang import events
from scheduler.core.model import devices, gangs, node_constraints, requests
from scheduler.core.model.machine_models import catalog
from scheduler.core.placement import scorings
from scheduler.core.snapshot import snapshots
from scheduler.record import fleet_files, journals, ledger, lines, logs, replays
from tests.core.placement import fleets
from tests.record.random_runs import run
from tests.support import small_core


def bound(dice: random.Random, gang: gangs.Gang) -> gangs.Gang:
    """Return a gang that says on which nodes it may be, or whose places others have chosen."""
    [role] = gang.roles
    pool = node_constraints.Requirement("pool", dice.choice(("In", "NotIn")), (dice.choice("ab"),))
    term = (node_constraints.Requirement("metadata.name", "NotIn", (dice.choice(small_core.NAMES),), field=True),)
    tolerations = dice.choice(((), (node_constraints.Toleration("k", "Equal", "v"),)))
    nodes = node_constraints.NodeConstraints((pool,), dice.choice(((), (term,))), tolerations)
    hosts = tuple(gangs.Place(name, 1) for name in dice.sample(small_core.NAMES, role.count))
    places = dice.choice(((), hosts, (gangs.Place("b0/r1", role.count),)))
    return replace(gang, roles=(replace(role, request=replace(role.request, nodes=nodes), places=places),))


def pooled() -> scorings.Scoring:
    """Return the fleet of the machine with pools, and taints on some nodes."""
    paths = {name: ("b0", name[:2]) for name in small_core.NAMES}
    built = {
        name: replace(
            fleets.machine(name, 4, 16),
            labels=(("pool", "ab"[turn % 2]),),
            taints=(("k", "v", "NoSchedule"),) if turn > 3 else (),
        )
        for turn, name in enumerate(small_core.NAMES)
    }
    return scorings.compile_scoring(small_core.core().scoring.policy, fleets.fleet(paths, built))


@pytest.mark.parametrize("seed", range(8))
def test_a_log_with_selectors_taints_and_given_places_replays(tmp_path: Path, seed: int) -> None:
    dice = random.Random(seed)
    core = small_core.core(preempt=dice.random() < 0.5)
    log = journals.Journal(core, tmp_path, "t1")
    log.handle(events.TopologyChanged(pooled()), 0.0)
    for step in range(80):
        name = f"g{dice.randrange(10)}"
        gang = bound(dice, small_core.gang(name, dice.randint(1, 4), dice.choice((2, 4)), priority=dice.randrange(3)))
        event: events.Event = dice.choice(
            (
                events.GangSubmitted(gang),
                events.GangSubmitted(gang),
                events.GangFinished(name),
                events.GangChanged(gang, tuple(range(-1, gang.size - 1))),
            )
        )
        log.handle(event, step * 0.1)
        core.check_invariants()
    log.close()
    replayed = replays.replay(tmp_path)
    assert replayed.difference is None and replayed.starts > 0 and replayed.refusals > 0


def test_a_log_replays_while_nodes_with_hundreds_of_virtual_functions_come_and_go(tmp_path: Path) -> None:
    def cluster(functions: int) -> scorings.Scoring:
        built = {name: fleets.machine(name, 4, 16) for name in small_core.NAMES}
        for name, each in zip(small_core.NAMES, (functions, 2, 2), strict=False):
            nics = (devices.Nic(i, f"vf{i}", 0, driver="dra.net", port=f"p{i // each}") for i in range(2 * each))
            built[name] = replace(built[name], nics=tuple(nics))
        paths = {name: ("b0", name[:2]) for name in small_core.NAMES}
        return scorings.compile_scoring(core.scoring.policy, fleets.fleet(paths, built))

    dice, core = random.Random(0), small_core.core()
    log, widest = journals.Journal(core, tmp_path, "t1"), 0
    for step in range(40):
        role = gangs.Role("worker", dice.randint(1, 4), requests.PodRequest(gpus=1, nics=dice.choice((1, 2))))
        gang = gangs.Gang(f"g{dice.randrange(6)}", (role,), priority=dice.randrange(3))
        event = dice.choice((events.GangSubmitted(gang), events.GangSubmitted(gang), events.GangFinished(gang.name)))
        log.handle(event if step % 10 else events.TopologyChanged(cluster(1 if step % 20 else 150)), step * 0.1)
        core.check_invariants()
        widest = max([widest, *(grant.nic_mask for each in core.placed_gangs for grant in each.placement.grants)])
    log.close()
    assert widest >> 64 and replays.replay(tmp_path).difference is None
    assert not list(ledger.check(logs.open_log(tmp_path)))


@pytest.mark.proof
@pytest.mark.parametrize("seed", range(8))
def test_any_log_replays(tmp_path: Path, seed: int) -> None:
    written = run(tmp_path, seed)
    replayed = replays.replay(tmp_path)
    assert replayed.difference is None
    assert (replayed.events, replayed.starts > 0) == (120, True)
    assert written.machine.decision_count >= replayed.starts
    assert not list(ledger.check(logs.open_log(tmp_path)))


def test_a_changed_line_is_found(tmp_path: Path) -> None:
    run(tmp_path, 1)
    path = journals.parts(tmp_path, "t1")[0]
    lines = path.read_bytes().splitlines(keepends=True)
    place = next(i for i, line in enumerate(lines) if b'"kind":"Start"' in line)
    lines[place] = lines[place].replace(b'"mask":', b'"mask":1', 1)
    path.write_bytes(b"".join(lines))
    difference = replays.replay(tmp_path).difference
    assert difference is not None and difference.number == place


def test_a_log_of_this_release_has_to_repeat_the_words_of_refusals_too(tmp_path: Path) -> None:
    journal = journals.Journal(small_core.core(), tmp_path, "t1")
    for name in "ab":
        journal.handle(events.GangSubmitted(small_core.gang(name, 6)), 1)
    journal.close()
    path = journals.parts(tmp_path, "t1")[0]
    assert logs.open_log(tmp_path).head.release == metadata.version("muster-scheduler")
    log = path.read_bytes().replace(b'"detail":"', b'"detail":"in other words')
    path.write_bytes(log)
    assert replays.replay(tmp_path).difference is not None
    path.write_bytes(log.replace(b'"release":"', b'"release":"before '))
    assert replays.replay(tmp_path).difference is None


def test_a_log_with_a_gap_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(journals, "PART_BYTES", 2000)
    run(tmp_path, 3)
    journals.parts(tmp_path, "t1")[2].unlink()
    with pytest.raises(logs.LogError, match=r"event \d+ follows event \d+; copy every part"):
        replays.replay(tmp_path)


@pytest.mark.parametrize(
    ("before", "after", "said"),
    [
        (b'{"version":3', b'{"version":4', "line 1: the log is of version 4"),
        (b'"kind":"Wait"', b'"kind":"Wail"', "effect 'Wail' is unknown"),
    ],
)
def test_what_this_release_does_not_know_is_refused(tmp_path: Path, before: bytes, after: bytes, said: str) -> None:
    run(tmp_path, 1)
    path = journals.parts(tmp_path, "t1")[0]
    path.write_bytes(path.read_bytes().replace(before, after, 1))
    with pytest.raises(logs.LogError, match=said):
        replays.replay(tmp_path)


def test_a_line_cut_by_a_crash_is_left_out(tmp_path: Path) -> None:
    run(tmp_path, 2)
    path = journals.parts(tmp_path, "t1")[0]
    path.write_bytes(path.read_bytes()[:-10])
    assert replays.replay(tmp_path).events == 119


def test_a_log_in_parts_is_one_log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(journals, "PART_BYTES", 2000)
    run(tmp_path, 3)
    assert len(journals.parts(tmp_path, "t1")) > 3
    assert replays.replay(tmp_path).difference is None


def test_old_logs_go(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(journals, "KEEP_TERMS", 10)
    for number in range(12):
        run(tmp_path, 4, 3, f"t{number:02}")
    assert journals.terms(tmp_path) == [f"t{number:02}" for number in range(2, 12)]
    assert replays.replay(tmp_path, "t05").events == 3


def test_fleets_go_with_the_logs_that_name_them(tmp_path: Path) -> None:
    for number in range(3):
        run(tmp_path, 4, 3, f"t{number}")
    before = {path.name for path in tmp_path.glob("fleet-*")}
    journals.fleet_path(tmp_path, "0" * 32).write_text("{}")
    journals.clean(tmp_path, 2, journals.KEEP_BYTES, "t2")
    assert {path.name for path in tmp_path.glob("fleet-*")} == before and len(before) == 1
    journals.clean(tmp_path, 2, 0, "t2")
    assert journals.terms(tmp_path) == ["t2"]
    assert replays.replay(tmp_path).difference is None


def test_the_files_of_a_user_are_neither_deleted_nor_counted(tmp_path: Path) -> None:
    mine = ["fleet-prod.json", "fleet-2026.json.gz", "fleets-owned.txt", "decisions-board-2026.jsonl", "model.pt"]
    for name in mine:
        (tmp_path / name).write_bytes(b"\xff" * 1_000_000)
    for number in range(3):
        run(tmp_path, 4, 3, f"t{number}")
    journals.clean(tmp_path, 100, 900_000, "t2")
    assert journals.terms(tmp_path) == ["board", "t0", "t1", "t2"]
    journals.clean(tmp_path, 0, 0, "t2")
    assert journals.terms(tmp_path) == ["board", "t2"]
    assert all((tmp_path / name).stat().st_size == 1_000_000 for name in mine)


def test_a_leader_that_is_restarted_again_and_again_keeps_the_log_of_the_work_before(tmp_path: Path) -> None:
    run(tmp_path, 4, 200, "a")
    for number in range(30):
        run(tmp_path, 4, 1, f"b{number:02}")
    assert replays.replay(tmp_path, "a").events == 200


def test_fleets_count_for_the_capacity_that_logs_may_take(tmp_path: Path) -> None:
    """Nodes that come and go make a fleet each time; a volume with a limit would be full, and its pod evicted."""
    for number in range(8):
        run(tmp_path, 4, 3, f"t{number}")
        journals.fleet_path(tmp_path, f"{number:032}").write_bytes(bytes(100_000))
        named = journals.names_path(tmp_path, f"t{number}")
        named.write_text(named.read_text() + f"{number:032}\n")
    journals.clean(tmp_path, 100, 350_000, "t7")
    assert sum(path.stat().st_size for path in tmp_path.iterdir()) <= 350_000
    assert journals.terms(tmp_path) == ["t5", "t6", "t7"]


def test_a_log_reports_when_it_alone_takes_half_of_the_capacity(tmp_path: Path) -> None:
    said: list[int] = []
    core = small_core.core()
    log = journals.Journal(core, tmp_path, "t1", most_bytes=40_000, filled=lambda: said.append(log._number))
    for number in range(100):
        log.handle(events.GangSubmitted(small_core.gang(f"g{number}", 1)), float(number))
    log.close()
    size = sum(path.stat().st_size for path in tmp_path.iterdir())
    assert said and size > 20_000, "the log goes on until the term ends"
    assert replays.replay(tmp_path).difference is None


def test_logs_of_release_0_1_0_have_their_fleets_unpacked(tmp_path: Path) -> None:
    run(tmp_path, 4, 3)
    for path in tmp_path.glob("fleet-*.zlib"):
        path.with_suffix("").write_bytes(zlib.decompress(path.read_bytes()))
        path.unlink()
    assert replays.replay(tmp_path).events == 3


def test_a_full_disk_ends_the_log_and_no_decision(tmp_path: Path) -> None:
    problems: list[OSError] = []
    log = journals.Journal(small_core.core(), tmp_path, "t1", problems.append)
    log.handle(events.GangSubmitted(small_core.gang("a", 1)), 0.0)
    log._file, kept = open("/dev/full", "wb", buffering=0), log._file  # noqa: SIM115
    answer = log.handle(events.GangSubmitted(small_core.gang("b", 1)), 1.0)
    assert [type(effect).__name__ for effect in answer] == ["Start"]
    answer = log.handle(events.GangFinished("b"), 2.0)
    assert log.ended and [error.errno for error in problems] == [28]
    assert kept is not None
    kept.close()
    replayed = replays.replay(tmp_path)
    assert replayed.difference is None and replayed.events == 1


def test_bad_logs_are_reported(tmp_path: Path) -> None:
    with pytest.raises(logs.LogError, match="--audit-folder"):
        replays.replay(tmp_path / "none")
    run(tmp_path, 5, 20)
    with pytest.raises(logs.LogError, match="no log t9; it has t1"):
        replays.replay(tmp_path, "t9")
    path = journals.parts(tmp_path, "t1")[0]
    lines = path.read_bytes().splitlines(keepends=True)
    path.write_bytes(b"".join([*lines[:5], b'{"kind":"Nonsense","number":5,"now":1,"event":{}}\n']))
    with pytest.raises(logs.LogError, match="event 'Nonsense' is unknown"):
        replays.replay(tmp_path)
    for file in tmp_path.glob("fleet-*"):
        file.unlink()
    with pytest.raises(logs.LogError, match="fleet"):
        replays.replay(tmp_path)


def test_every_machine_of_the_fixtures_survives_the_trip() -> None:
    built = {f"n-{kind}": catalog.build_node_of_model(kind, f"n-{kind}") for kind in catalog.KINDS}
    fleet = fleets.fleet({name: ("b", f"r{i % 3}") for i, name in enumerate(built)}, built)
    data = fleet_files.dump(fleet)
    again = fleet_files.load(data)
    assert again.nodes == fleet.nodes and again.tree.names == fleet.tree.names
    assert fleet_files.dump(again) == data


def test_every_event_has_a_kind() -> None:
    assert set(lines.KINDS) >= {"GangSubmitted", "Adopted", "Occupied", "TopologyChanged", "Tick"}


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (b'"cpu_milli":100', b'"cpu_milli":101'),
        (b'"memory_mib":7', b'"memory_mib":8'),
        (b'"nic_mask":1', b'"nic_mask":2'),
        (b"port 80/TCP", b"port 81/TCP"),
        (b'"node":"r1n2"', b'"node":"r1n1"'),
    ],
)
def test_another_state_is_found_although_every_decision_is_the_same(
    tmp_path: Path, before: bytes, after: bytes
) -> None:
    use = snapshots.Grant(0, 0b11, 1000, 100, 7, nic_mask=1, resources=((requests.host_port_resource_name(80), 1),))
    log = journals.Journal(small_core.core(), tmp_path, "t1")
    log.handle(events.Occupied("x", "r1n2", use), 0.0)
    log.handle(events.GangSubmitted(small_core.gang("a", 1)), 1.0)
    log.close()
    assert replays.replay(tmp_path).difference is None
    path = journals.parts(tmp_path, "t1")[0]
    head, first, *rest = path.read_bytes().splitlines(keepends=True)
    assert before in first
    path.write_bytes(b"".join([head, first.replace(before, after), *rest]))
    difference = replays.replay(tmp_path).difference
    assert difference is not None and difference.number == 2
    written, decided = (msgspec.json.decode(text) for text in (difference.written, difference.decided))
    assert written.pop("state") != decided.pop("state") and written == decided
