"""A leader that waits for room for its followers is told so, and nothing of segments or spreads."""

from dataclasses import replace

import pytest

from scheduler.controller.messages import refusal_messages
from scheduler.core.gang import effects, events
from scheduler.core.gang.diagnosis import diagnoses
from scheduler.core.model import gangs, reasons
from tests.support.small_core import NAMES, core, gang, gpus


@pytest.mark.parametrize(
    ("leaders", "followers", "words"),
    [
        (
            1,
            2,
            "no rack can hold gang g now; the closest fit is b0/r0, which lacks capacity for 1 pod (the leader needs one "
            "rack",
        ),
        (1, 3, "no rack can hold gang g even when empty; the closest fit is b0/r0, which lacks capacity for 1 pod"),
        (3, 1, "each of 3 leaders needs another rack with capacity for all 2 pods of its group"),
    ],
)
def test_leaders_lack_domains(leaders: int, followers: int, words: str) -> None:
    machine, asked = core(), gang("g", leaders)
    for name in (NAMES[0], NAMES[3]):
        machine.handle(events.Occupied(f"pod/{name}", name, gpus(0b1)), 0)
    role = replace(asked.roles[0], followers=gangs.Followers("rack", followers), spread=gangs.Spread("rack", 1))
    [effect] = machine.handle(events.GangSubmitted(replace(asked, roles=(role,))), 1)
    said = diagnoses.refine_rejection_in_effect(machine, effect)
    assert isinstance(said, effects.Wait | effects.Reject)
    assert said.rejection.reason is reasons.Reason.DOMAIN and words in refusal_messages.summary(said.rejection)
    assert diagnoses.diagnose_why_gang_waits(machine, "g") in (said.rejection, None)


def test_a_spread_that_the_pods_ask_for_stays_their_reason() -> None:
    machine, asked = core(), gang("g", 1, 1)
    request = replace(asked.roles[0].request, caps=(("node", 1),))
    role = replace(asked.roles[0], request=request, followers=gangs.Followers("cluster", len(NAMES)))
    [effect] = machine.handle(events.GangSubmitted(replace(asked, roles=(role,))), 1)
    said = diagnoses.refine_rejection_in_effect(machine, effect)
    assert isinstance(said, effects.Reject) and said.rejection.reason is reasons.Reason.SPREAD
