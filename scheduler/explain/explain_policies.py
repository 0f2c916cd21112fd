"""What other scoring policies would change for the gangs that run or wait now."""

from collections.abc import Callable

import msgspec

from scheduler import policies
from scheduler.common import document
from scheduler.explain import answer_types, explain_gangs
from scheduler.forecast import policy_trials
from scheduler.gang import decision_machine
from scheduler.policies import proposals

FILE = "the request"

LISTED = 200
"""Gangs that differ in one answer."""


def read(body: bytes) -> list[document.Document]:
    """Return the objects of a request.

    Raises
    ------
    PolicyError
    """
    return document.parse_objects(FILE, body.decode("utf-8-sig", errors="replace"), policies.PolicyError)


def proposal(sources: list[document.Document], machine: decision_machine.Machine) -> proposals.Proposal:
    """Return what some documents propose to a machine.

    Raises
    ------
    PolicyError
    """
    return proposals.Proposal.of(proposals.checked(sources, FILE), machine.scoring.assignment.named)


def job(explainer: explain_gangs.Explain, sources: list[document.Document]) -> Callable[[], answer_types.PolicyTrial]:
    """Copy the machine, and return what answers from the copy in any thread."""
    machine, by = explainer.loop.machine.copy(explainer.loop.clock()), explainer.by()
    proposed = proposal(sources, machine)

    def answer() -> answer_types.PolicyTrial:
        found = policy_trials.of_present(machine, proposed.over)
        fields = {"before": found.before, "after": found.after, "differences": found.differences[:LISTED]}
        counts = {"gangs": found.gangs, "elsewhere": found.elsewhere, "differing": len(found.differences)}
        whole = {"by": by, "tried": proposed.in_words(), **counts, **fields}
        return msgspec.convert(whole, answer_types.PolicyTrial, from_attributes=True)

    return answer
