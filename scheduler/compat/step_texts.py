"""Adapters for life cycle functions that returned message strings in earlier releases and now return causes."""

import functools
from collections.abc import Callable
from typing import Any

from scheduler.controller.lifecycle.views import queued_groups
from scheduler.controller.lifecycle.views.binding import unattached_devices
from scheduler.controller.lifecycle.views.planning import write_checks
from scheduler.controller.messages import kueue_messages, resource_quotas, step_messages, wording
from scheduler.core.model.causes import Cause


def _worded(find: Callable[..., Cause | None]) -> Callable[..., str]:
    @functools.wraps(find)
    def call(*given: Any, **named: Any) -> str:
        return step_messages.text(find(*given, **named))

    return call


failure = _worded(unattached_devices.failed)
taken_back = _worded(unattached_devices.timed_out)
obstacle = _worded(write_checks.first_obstacle)
shortage_text = property(resource_quotas.used_up)


def avoided(refused: Any, workload: Any, now: float) -> tuple[str, float]:
    causes, retry_at = refused.restrictions(workload, now)
    return wording.suffix(causes), retry_at


def why_queued(core: Any, gang: Any) -> str:
    queued_groups.subscribe(core, gang)
    return kueue_messages.not_admitted(core, gang)
