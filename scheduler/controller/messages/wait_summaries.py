"""Composes the message of a waiting gang: its deciding cause, the remedy, and the number of further causes."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace

from scheduler.controller.messages import (
    audiences,
    card_units,
    deciding_causes,
    pod_shapes,
    refusal_messages,
    reservation_advice,
    unavailable_nodes,
    verdict_messages,
    waits,
    wording,
    workload_names,
)
from scheduler.controller.messages.deciding_causes import CONTINUED_CAUSES, RULES
from scheduler.core.model import causes, reasons
from scheduler.core.model.causes import Cause
from scheduler.core.model.reasons import Reason, Rejection

LENGTH = 200
"""A message that would be longer, in characters, leaves the details of a shortage to `kubectl muster explain`."""


@dataclass(frozen=True, slots=True)
class Summary:
    """Why a gang waits. `further` has a sentence for each cause that the `message` only counts.

    `cause` and `remedy` are the parts of the message. `remedy` is "" if the cause includes it, or needs none.
    `found` has the causes and remedies beside the `refusal` from which all this was composed.
    """

    refusal: Rejection
    message: str
    further: tuple[str, ...] = ()
    cause: str = ""
    remedy: str = ""
    found: tuple[Cause, ...] = ()

    @property
    def text(self) -> str:
        """The message after its reason code, for Events and other places that have no field for the code."""
        return f"{self.refusal.reason.value}: {self.message}"


def summarize(
    wait: waits.Wait,
    found: Sequence[Cause],
    audience: audiences.Audience,
    outlook: Callable[[Rejection], str] | None = None,
) -> Summary:
    """Summarize a gang's rejection and the other causes `found`.

    `outlook` words the rejection of a gang that needs no remedy, because nodes are on their way.
    """
    wait = replace(wait, refusal=card_units.named(wait.refusal, wait.gang, wait.cache.live))
    opening, own = refusal_messages.split_off_unit(wait.refusal)
    details, separate = _split(replace(wait, refusal=replace(own, gang=wait.refusal.gang)))
    others = [audience.cause(each) for each in (*separate, *found, *wait.further)]
    named = tuple(audience.cause(each) for each in details or pod_shapes.scattered_gpus(wait))
    refusal = replace(wait.refusal, gang=own.gang if opening else workload_names.of(wait.workload), causes=named)
    deciding = deciding_causes.choose_deciding_cause(refusal, unavailable_nodes.without_incidental(wait, others))
    present = {each.reason for each in others}
    rest = (each for each in others if each != deciding and CONTINUED_CAUSES.get(each.reason) not in present)
    stop = [audience.cause(advice)] if (advice := reservation_advice.advise_stopping_blockers(wait, found)) else []
    is_futile = bool(stop)
    further = list(dict.fromkeys(_aside(each, others, is_futile) for each in rest))

    checked = verdict_messages.remedies([audience.cause(each) for each in wait.remedies], others)
    remedy = "" if outlook else checked or deciding_causes.remedy_for_rejection(wait.refusal, wait.workload)
    headline = outlook or _headline
    words, remedy = _parts(deciding, others, is_futile, remedy) if deciding else ("", remedy)
    if is_futile:
        remedy = deciding_causes.replace_advice_to_wait(remedy, wording.describe(stop))
    if deciding is None:
        cause = headline(refusal)
    elif RULES[deciding.reason].alone and not outlook:
        rules = (
            each
            for each in causes.flatten_nested_causes(named)
            if each.reason == "NodeRule" and each.source != deciding.source
        )
        further += dict.fromkeys(f"some nodes are excluded: {wording.describe([each])}" for each in rules)
        if deciding.source is causes.Source.TOPOLOGY_SPREAD:  # The spread blocks it only together with its selector.
            further += (wording.describe([each]) for each in named if each.reason == "AllExcluded")
        later = wording.describe(each for each in named if each.reason in ("LaterStages", "Followers"))
        subject = replace(refusal, gang=wording.Named(f"{refusal.gang}, {later},")) if later else refusal
        cause = refusal_messages.because(subject, words)
    else:
        cause = _joined(headline(refusal), words)
        is_long = len(_joined(cause, remedy)) > LENGTH and len(refusal_messages.detail(refusal)) > len(_counted(1))
        is_long &= not refusal.message_argument_of_cause(
            "FreeSooner", "needed"
        )  # Without it, "the closest fit" is false.
        is_long &= refusal.reason is not Reason.SHAPE  # Only the details say what each pod lacks.
        is_long &= not (
            refusal_messages.is_told_by_causes(refusal) or refusal.message_argument_of_cause("FreeButNotLent", "gpus")
        )
        if is_long and refusal.nearest and refusal.reason in deciding_causes.CAPACITY_OR_QUOTA_REASONS:
            cause = _joined(headline(replace(refusal, causes=())), words)
            further.insert(0, refusal_messages.detail(refusal))
    cause = opening + cause
    message = _joined(cause, remedy) + _counted(len(further))
    return Summary(wait.refusal, message, tuple(further), cause, remedy, (*others, *wait.remedies, *stop))


def _counted(further: int) -> str:
    return f" (kubectl muster explain shows {reasons.format_count(further, 'more cause')})" if further else ""


def _split(wait: waits.Wait) -> tuple[list[Cause], list[Cause]]:
    """Divide the causes of a rejection into the details of its reason, and causes of their own."""
    details, separate = list[Cause](), list[Cause]()
    reason, after_quota = wait.refusal.reason, False
    for cause in _without_reserved(wait):
        after_quota |= cause.reason in ("QuotaAndNodes", "QuotaAndSize")  # The rest is about nodes.
        is_aside = cause.reason == "Tainted" and reason is not Reason.TAINTS
        is_own = after_quota or is_aside or cause.reason in RULES or cause.reason in CONTINUED_CAUSES
        (separate if is_own else details).append(cause)
    return details, separate


def _without_reserved(wait: waits.Wait) -> Iterator[Cause]:
    """Yield the causes of a rejection without the reserved nodes, for which the engine knows no reason."""
    for cause in wait.refusal.causes:
        if cause.reason != "Excluded":
            yield cause
            continue
        reserved = unavailable_nodes.reserved_against(wait)
        domains = tuple(name for name in cause.get_fact("domains") if name not in reserved)
        if domains or cause.get_fact("causes"):
            yield Cause.from_facts("Excluded", domains=domains, causes=cause.get_fact("causes"))


def _headline(refusal: Rejection) -> str:
    """Format what a gang lacks, or else what rules out the nodes."""
    if elsewhere := next((each for each in refusal.causes if each.reason == "CapacityElsewhere"), None):
        detail = refusal_messages.detail(refusal.without_causes(elsewhere))
        return f"{refusal.gang} fits only on nodes that it may not use{detail and f' ({detail})'}"
    if refusal.reason is Reason.NO_SUCH_DEVICE and not refusal.causes and refusal.resource != "pods":
        return f"{refusal.gang} requests {reasons.resource_display_name(refusal.resource)}, which no node has"
    if refusal.reason is Reason.NO_SUCH_LEVEL and refusal.causes:
        return f"{refusal.gang} names the unknown topology level {refusal.level} ({refusal_messages.detail(refusal)})"
    of_rules = refusal.reason in deciding_causes.NODE_REASONS - {Reason.SEARCH_LIMIT, Reason.DOMAIN, Reason.SEGMENT}
    if of_rules and refusal.causes and not (refusal.nearest or refusal.confined):
        return refusal_messages.because(refusal, refusal_messages.detail(refusal))
    return refusal_messages.message(refusal.without_causes(causes.TOO_FEW_NODES))


def _aside(cause: Cause, others: Sequence[Cause], is_futile: bool) -> str:
    """Format a cause that does not decide the wait, with its remedy."""
    words, remedy = _parts(cause, others, is_futile)
    return _joined(words, deciding_causes.replace_advice_to_wait(remedy, "") if is_futile else remedy)


def _parts(cause: Cause, others: Sequence[Cause], is_futile: bool, default: str = "") -> tuple[str, str]:
    """Format a cause with those of `others` that continue it, and return it with its own remedy or the `default`."""
    words = wording.describe([cause, *(each for each in others if CONTINUED_CAUSES.get(each.reason) == cause.reason)])
    rule = RULES.get(cause.reason, deciding_causes.CauseRule(remedy=None))
    return words + ", or wait" * (rule.or_wait and not is_futile), default if rule.remedy is None else rule.remedy


def _joined(first: str, second: str) -> str:
    return f"{first}; {second}" if second else first
