"""Every reason for eviction and every topic of a report has one complete row."""

import enum
import runpy
import string

import pytest

from scheduler.controller.lifecycle import reports
from scheduler.controller.messages import eviction_messages
from scheduler.controller.writer import gang_evictions, status_reasons
from scheduler.core.gang import effects
from scheduler.core.model import names
from scheduler.inputs.workloads.groups import task_minimums
from scheduler.programs.service.loop import report_topics


@pytest.mark.parametrize("reason", effects.Eviction)
def test_the_row_of_an_eviction_refers_only_to_what_exists(reason):
    rule = reason.rule
    used = {name for _, name, _, _ in string.Formatter().parse(rule.gang_message + rule.pods_message) if name}
    assert used <= eviction_messages.PLACEHOLDERS.keys()
    assert {rule.gang_event, rule.pods_event} <= gang_evictions.EVENTS.keys()
    assert not rule.status or rule.status in vars(status_reasons).values()
    assert not rule.pod_condition.startswith(names.EVICTED_BY), "the next leader would evict the whole gang"


def test_groups_recognize_the_eviction_of_a_subgroup():
    assert effects.Eviction(task_minimums.STALE) is effects.Eviction.STALE_SUBGROUP


def test_a_topic_without_a_row_is_an_error(monkeypatch):
    monkeypatch.setattr(reports, "Topic", enum.Enum("Topic", [*reports.Topic.__members__, "FORGOTTEN"]))
    with pytest.raises(LookupError, match="FORGOTTEN"):
        runpy.run_path(report_topics.__file__)


@pytest.mark.parametrize(
    "columns",
    [
        {"gang_message": "{typo}"},
        {"pods_message": "{typo}"},
        {"pods_message": "{}"},
        {"pods_message": "{why"},
        {"pods_message": "{nodes}", "untracked": True},
    ],
)
def test_a_message_that_cannot_be_filled_in_is_an_error_at_import(monkeypatch, columns):
    monkeypatch.setattr(effects.Eviction.NOT_BOUND, "rule", effects.EvictionRule("it hangs", **columns))
    with pytest.raises(ValueError, match="NotBound: cannot fill in"):
        runpy.run_path(eviction_messages.__file__)
