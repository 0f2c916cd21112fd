"""Programs that read the sentences of a refusal, or made one with a sentence, still can."""

import dataclasses
import importlib

import pytest

from scheduler.controller.messages import device_holders
from scheduler.core.gang import events
from scheduler.core.gang.passes import better_placements, scheduling_pass
from scheduler.core.model import gangs, reasons
from scheduler.core.placement import explanations
from scheduler.core.snapshot import snapshots
from tests.core.placement import fleets
from tests.support.small_core import core, gang

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")

WORDS = "GangLargerThanCluster: the cluster cannot hold gang g even when empty (too many)"


def test_a_refusal_takes_and_gives_a_detail() -> None:
    by_name = reasons.Rejection("g", reasons.Reason.TOO_LARGE, permanent=True, detail="too many")
    by_position = reasons.Rejection("g", reasons.Reason.TOO_LARGE, "", "", 0, "pods", True, "too many", False)
    assert by_name == by_position and (str(by_name), by_name.detail) == (WORDS, "too many")
    assert dataclasses.replace(by_name, detail="other").around("no") == "GangLargerThanCluster: no (other)"


def test_a_block_becomes_a_refusal() -> None:
    blocks = importlib.import_module("scheduler.placement.feasibility.blocks")
    block = dataclasses.replace(blocks.Block(reasons.Reason.GPUS, detail="too many"), reason=reasons.Reason.TOO_LARGE)
    assert str(block.of(gang("g", 1), permanent=True)) == WORDS and blocks.join("a", "", "b") == "a, b"


def test_the_true_reasons_are_the_diagnosis() -> None:
    true_reasons, machine = importlib.import_module("scheduler.kube.reports.true_reasons"), core()
    for name in ("first", "second"):
        machine.handle(events.GangSubmitted(gang(name, 6, 4)), 0)
    refusal = true_reasons.why(machine, "second")
    assert "it lacks 24 GPUs" in str(refusal) and true_reasons.restated(machine, refusal) == refusal
    assert true_reasons.says_soon(f"no ({scheduling_pass.ENDING})") and not true_reasons.says_soon(str(refusal))
    assert true_reasons.kept_nodes(machine, refusal) == ""
    idle = {"first": machine.held["first"].placement.grants}
    assert (
        device_holders.idle_text(machine, gang("second", 1), idle)
        == "; 24 GPUs are reserved for gang first, which is missing pods"
    )


def test_other_values_have_their_words() -> None:
    assert (
        better_placements.Better(0, 2400, 384_000, 12_000).in_words()
        == "it will wait up to 40 min for 384 GB/s between its GPUs; it would get 12 GB/s now"
    )
    assert str(gangs.LabelRule("pool", "apart", ("a",))).endswith("more values of pool")
    fleet = fleets.racks(1)
    story = explanations.explain(snapshots.empty(fleet), fleets.workers(2, gpus=4), fleets.compiled(fleet))
    assert f"refused: {story.decision}" in str(story)


def test_an_explanation_of_a_placement_has_its_text() -> None:
    fleet = fleets.racks(3, 3, 2)
    snapshot, score = snapshots.empty(fleet), fleets.compiled(fleet)
    snapshot.take(snapshots.Grant(0, 0b1111, 1000))
    text = str(explanations.explain(snapshot, fleets.workers(3, gpus=4), score))
    assert "placed: 3 of 3 pods on 3 nodes of rack b0/r1" in text and "chosen: rack b0/r1: bandwidth" in text
    assert "under policy test" in text
    story = explanations.explain(snapshot, fleets.workers(1, gpus=1), score)
    assert f"chosen: node {story.compared[0].domain}: " in str(story)


def test_a_pod_with_one_gpu_has_no_bandwidth_and_no_domain_rule() -> None:
    fleet = fleets.racks(6)
    text = str(explanations.explain(snapshots.empty(fleet), fleets.workers(1, gpus=1), fleets.compiled(fleet)))
    assert "bandwidth: 0" not in text and "ranked other nodes higher" in text and "other domains" not in text
