"""Message strings that rejections carried in earlier releases, now formatted from their causes."""

from collections.abc import Iterator
from typing import Any

from scheduler.compat import refusal_details, removed_parameters
from scheduler.controller.messages import refusal_messages, wording
from scheduler.core.gang.diagnosis import diagnoses
from scheduler.core.gang.passes import better_placements
from scheduler.core.model import causes, gangs, reasons, requests
from scheduler.core.model.causes import Cause
from scheduler.core.placement import explanations, placements
from scheduler.core.placement.feasibility import unsuited_nodes

detail = property(refusal_messages.detail)

UNPROVEN = wording.describe([causes.UNPROVEN])
ENDING = wording.describe([causes.PODS_TERMINATING])
QUOTA_KEPT = wording.suffix([causes.QUOTA_RESERVED])
IN_VAIN = wording.describe([causes.TOO_FEW_NODES])
EMPTY_TERM = wording.describe([Cause("EmptyTerm")])
LATER_STAGES = wording.describe([Cause("LaterStages")])
OTHERS_FIRST = wording.suffix([Cause("HigherPriorityFirst")])
WITHOUT_PODS = {kind: wording.describe([cause]) for kind, cause in diagnoses.NO_PODS.items()}


def says_soon(text: str) -> bool:
    """Return whether a rejection message states that enough capacity will soon be free."""
    return any(words in text for words in (ENDING, *WITHOUT_PODS.values()))


def refusal_text(rejection: reasons.Rejection) -> str:
    return refusal_messages.text(rejection)


class Block(reasons.Rejection):
    """The reason why pods can't be placed, with an earlier release's constructor, which needs no gang name."""

    def __init__(
        self,
        reason: reasons.Reason,
        level: str = "",
        nearest: str = "",
        missing: int = 0,
        resource: str = "pods",
        detail: str = "",
        **others: Any,
    ) -> None:
        given = {"gang": "", **others} | ({"causes": refusal_details.quoted(detail)} if detail else {})
        super().__init__(reason=reason, level=level, nearest=nearest, missing=missing, resource=resource, **given)


def join(*words: str) -> str:
    """Join the non-empty strings with commas."""
    return ", ".join(word for word in words if word)


def called(unit: str) -> str:
    """Return the display name of a resource. The two internal resources for one host port share a name."""
    return reasons.called(requests.canonical(unit))


def left_out(fleet: Any, pod: Any) -> str:
    """Return a message that describes which nodes a pod may not use."""
    return wording.describe(unsuited_nodes.exclusions(fleet, pod))


def crowded(tree: Any, gang: gangs.Gang, pod: Any) -> str:
    """Return a message that lists the spread and anti-affinity rules that may have excluded domains for a pod."""
    return wording.describe(unsuited_nodes.balances(tree, gang, pod))


def in_words(better: better_placements.Better) -> str:
    """Return a message that describes the faster interconnect that a gang is waiting for."""
    return wording.describe([better.cause])


better_in_words = removed_parameters.accept(in_words, ["edition"])


def label_rule_in_words(rule: gangs.LabelRule) -> str:
    """Return a message that describes a gang's constraint on a node label."""
    return wording.describe([Cause.of("LabelRule", label=rule.label, rule=rule)])


def explanation_in_words(story: explanations.Explanation) -> str:
    """Format a placement explanation as text: the decision, then the domains that were compared or skipped."""
    return "\n".join(_lines(story))


def _lines(story: explanations.Explanation) -> Iterator[str]:
    yield f"gang {story.gang} under policy {story.policy}"
    if isinstance(story.decision, placements.Placement):
        answer = story.decision
        pods = f"{len(answer.grants)} of {reasons.counted(answer.gang.size, 'pod')}"
        yield f"placed: {pods} on {reasons.counted(len(answer.nodes), 'node')} of {answer.where}"
        if answer.bandwidth_mb_s:
            yield f"predicted bandwidth: {answer.bandwidth_mb_s} MB/s"
    else:
        yield f"refused: {refusal_messages.summary(story.decision)}"
    for turn, candidate in enumerate(story.compared):
        terms = ", ".join(f"{name} {value}" for name, value in candidate.terms)
        terms = terms or f"{'next' if turn else 'first'} in the order of the rule"
        yield f"{'chosen' if not turn else f'runner-up {turn}'}: {placements.called(candidate.level, candidate.domain)}: {terms}"
    for candidate in story.passed_over:
        yield f"passed over: {placements.called(candidate.level, candidate.domain)}: {candidate.refusal}"
