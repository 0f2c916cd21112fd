"""Causes become words in one place."""

import pytest

from scheduler.controller.messages import refusal_messages, wording
from scheduler.core.model import causes, reasons
from scheduler.core.model.causes import Cause

ROLE = Cause.from_facts("Role", role="worker")


def test_each_cause_follows_its_own_separator() -> None:
    several = ROLE, causes.UNPROVEN, causes.PODS_TERMINATING
    words = "for role worker, every role fits by itself; enough capacity for it is still held by terminating pods"
    assert (wording.describe(several), wording.suffix(several), wording.describe(())) == (words, f", {words}", "")


def test_a_refusal_has_its_causes_in_brackets() -> None:
    refusal = reasons.Rejection("g", reasons.Reason.GPUS, "", "cluster", 4, "GPUs", causes=(ROLE,))
    assert (
        refusal_messages.text(refusal)
        == "InsufficientGPUs: gang g lacks 4 GPUs on the nodes that it may use (for role worker)"
    )


def test_a_reason_has_only_one_wording() -> None:
    with pytest.raises(ValueError, match="Role"):
        wording.define(Role="other words")
