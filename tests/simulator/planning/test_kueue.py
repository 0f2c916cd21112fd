"""Kueue's admission on cases that can be worked out by hand."""

from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.simulator import command_line
from tests.simulator.planning.kueue_objects import GPU, admitted, queue, run, workload
from tests.simulator.planning.small_fleet import FLEET


def test_a_workload_that_does_not_fit_is_overtaken_unless_the_queue_is_strict(tmp_path: Path) -> None:
    """Of 8 GPUs the first takes 6, so that the second, with 4, has to wait; the third takes 2."""
    jobs = [workload("a", "q", 6), workload("b", "q", 4), workload("c", "q", 2)]
    loose = run(tmp_path, [queue("q", 8), *jobs])
    assert loose["happened"] == ["admitted a", "admitted c"]
    assert "2 more needed" in loose["without_quota"]["default/b"]
    strict = run(tmp_path, [queue("q", 8, queueingStrategy="StrictFIFO"), *jobs])
    assert strict["happened"] == ["admitted a"]


def test_priority_goes_before_age(tmp_path: Path) -> None:
    jobs = [workload("old", "q", 8), workload("urgent", "q", 8, priority=1)]
    assert run(tmp_path, [queue("q", 8), *jobs])["happened"] == ["admitted urgent"]


def test_quota_is_borrowed_and_taken_back(tmp_path: Path) -> None:
    """Two ClusterQueues of 4 GPUs: one borrows all of the other's, until that one wants them."""
    queues = [queue("a", 4, "both"), queue("b", 4, "both", preemption={"reclaimWithinCohort": "Any"})]
    borrower = workload("large", "a", 8)
    assert run(tmp_path, [*queues, borrower])["happened"] == ["admitted large"]
    later = run(tmp_path, [*queues, admitted(borrower, "a", 8), workload("own", "b", 4)])
    assert later["happened"] == ["evicted large", "admitted own"]
    assert later["happenings"][0]["for"] == "default/own"


def test_who_is_nearer_to_a_quota_takes_it_back_whatever_the_priorities(tmp_path: Path) -> None:
    """The Cohort below has the only 2 GPUs. Its member wants them; a ClusterQueue of the Cohort above borrows them."""
    rules = {"preemption": {"reclaimWithinCohort": "Any"}}
    rows = queue("below", 2)["spec"]["resourceGroups"]
    below = {"kind": "Cohort", "metadata": {"name": "below"}, "spec": {"parentName": "top", "resourceGroups": rows}}
    objects = [below, queue("near", 0, "below", **rules), queue("far", 0, "top", **rules)]
    borrower = admitted(workload("urgent", "far", 2, priority=9), "far", 2)
    assert run(tmp_path, [*objects, borrower, workload("own", "near", 2)])["happened"] == [
        "evicted urgent",
        "admitted own",
    ]


def test_the_next_flavor_is_tried_when_the_first_is_used_up(tmp_path: Path) -> None:
    jobs = [workload("a", "q", 4), workload("b", "q", 4)]
    made = run(tmp_path, [queue("q", {"spot": 4, "owned": 4}), *jobs])
    assert [each["flavors"] for each in made["happenings"]] == [[{GPU: "spot"}], [{GPU: "owned"}]]


def test_fair_sharing_lets_those_go_first_who_borrow_less(tmp_path: Path) -> None:
    """Of 12 GPUs two queues own none. Both want 4 at a time, so each gets its turn; by age `a` would take all."""
    queues = [queue("a", 0, "all"), queue("b", 0, "all"), queue("rest", 12, "all")]
    jobs = [workload(f"{name}{i}", name, 4) for name in "ab" for i in range(3)]
    fair = run(tmp_path, [*queues, *jobs], "--fair-sharing")["happened"]
    assert sorted(fair[:2]) == ["admitted a0", "admitted b0"]
    assert len(fair) == 3


def test_quota_without_devices_is_named(tmp_path: Path) -> None:
    """The quota says 32 GPUs, the fleet has two nodes of 8."""
    (tmp_path / "fleet.yaml").write_text(FLEET)
    jobs = [workload(name, "q", 8) for name in ("a", "b", "c")]
    made = run(tmp_path, [queue("q", 32), *jobs], "--fleet", tmp_path / "fleet.yaml", "--lasts", "1h")
    assert made["happened"] == ["admitted a", "admitted b", "admitted c", "finished a", "finished b", "finished c"]
    assert [each["time_s"] for each in made["happenings"][3:]] == [3600, 3600, 7200]
    code, out, _ = command_line.call("kueue", tmp_path / "queues.yaml", "--fleet", tmp_path / "fleet.yaml")
    assert (code, out.splitlines()[0]) == (
        0,
        "3 of 3 waiting workloads get quota; 1 has quota but no devices.",
    )


def test_quota_that_a_cohort_has_itself_is_shown(tmp_path: Path) -> None:
    """Two queues of 2 GPUs use 7: what they borrow is the Cohort's."""
    cohort = queue("all", 4) | {"kind": "Cohort"}
    del cohort["spec"]["namespaceSelector"]
    jobs = [workload("x", "a", 4), workload("y", "b", 3)]
    (tmp_path / "queues.yaml").write_text(
        yaml.safe_dump_all([cohort, queue("a", 2, "all"), queue("b", 2, "all"), *jobs])
    )
    _, out, _ = command_line.call("kueue", tmp_path / "queues.yaml")
    rows = [line.replace("Cohort all", "all").split() for line in out.splitlines()[-3:]]
    assert [(row[0], *row[3:]) for row in rows] == [("a", "4", "2", "2"), ("b", "3", "2", "1"), ("all", "3", "4", "0")]


def test_line_ends_of_other_systems_part_documents_too(tmp_path: Path) -> None:
    text = yaml.safe_dump_all([queue("q", 8), workload("a", "q", 8)])
    (tmp_path / "queues.yaml").write_bytes(text.replace("\n", "\r").encode())
    code, out, _ = command_line.call("kueue", tmp_path / "queues.yaml")
    assert (code, out.splitlines()[0]) == (0, "1 of 1 waiting workloads get quota.")


REFUSED = [
    ([workload("a", "q", 1)], "no ClusterQueue in it"),
    ([queue("q", 1) | {"kind": "Clusterqueue"}], "write ClusterQueue"),
    ([queue("q", 1) | {"spec": {"resourceGroups": [{"flavors": 3}]}}], "unexpected form"),
    (["text"], "no object of Kubernetes"),
]


@pytest.mark.parametrize(("objects", "words"), REFUSED)
def test_refusals_say_what_is_wrong(tmp_path: Path, objects: list[Any], words: str) -> None:
    (tmp_path / "queues.yaml").write_text(yaml.safe_dump_all(objects))
    code, _, err = command_line.call("kueue", tmp_path / "queues.yaml")
    assert (code, words in err) == (2, True), err
