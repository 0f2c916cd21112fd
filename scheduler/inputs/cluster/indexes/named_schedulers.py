"""What pods show about the other schedulers that they name. A scheduler registers nowhere, so nothing else tells."""

import itertools
import math
from dataclasses import dataclass, field

from scheduler.common.apiserver import timestamps
from scheduler.core.model import names
from scheduler.inputs.cluster import informer_store
from scheduler.inputs.objects import pods

PRESENT = (pods.DEFAULT_SCHEDULER, names.SCHEDULER)

RECENT_S = 3600.0
"""How long a pod shows that its scheduler runs. Pods outlive a scheduler that is uninstalled."""

ANSWER_S = 30.0
"""The time in which a running scheduler binds or refuses some pod."""

SAMPLE = 200
"""The most pods that are read for one admission review."""


@dataclass(slots=True, eq=False)
class NamedSchedulers:
    """All times are Unix times.

    Attributes
    ----------
    unanswered : dict of UID to Pod
        The pods without gates that their scheduler has neither bound nor refused.
    _answered_at : dict of scheduler to float
        The latest start or creation of a pod that it has bound or refused.
    """

    unanswered: dict[str, pods.Pod] = field(default_factory=dict)
    _answered_at: dict[str, float] = field(default_factory=dict)

    def change(self, change: informer_store.Change) -> None:
        if change.before is not None:
            self.unanswered.pop(change.before.uid, None)
        pod: pods.Pod | None = change.after
        if pod is None or pod.scheduler in PRESENT or pod.gates or not pod.created:
            return
        if pod.node or pod.unbound:
            self._answered(pod.scheduler, timestamps.seconds(pod.started or pod.created))
        elif not pod.is_finished_or_abandoned:
            self.unanswered[pod.uid] = pod

    def is_ignored(self, pod: pods.Pod, now: float) -> bool:
        """Return whether the scheduler of an unanswered pod has been silent since its creation, or for a long time."""
        created = timestamps.seconds(pod.created)
        return now >= created + ANSWER_S and self._is_silent(pod.scheduler, max(created, now - RECENT_S))

    def seems_inactive(self, scheduler: str, now: float) -> bool:
        """Return whether a scheduler has answered no recent pod, or has stopped answering."""
        if scheduler in PRESENT:
            return False
        # The chart's own kube-scheduler is rarely used, so its silence alone shows nothing.
        if scheduler != names.KUBE_SCHEDULER and self._is_silent(scheduler, now - RECENT_S):
            return True
        latest = itertools.islice(reversed(self.unanswered.values()), SAMPLE)
        return any(pod.scheduler == scheduler and self.is_ignored(pod, now) for pod in latest)

    def _is_silent(self, scheduler: str, since: float) -> bool:
        return self._answered_at.get(scheduler, -math.inf) < since

    def _answered(self, scheduler: str, at: float) -> None:
        if scheduler not in self._answered_at:  # users choose the names, so old ones must not pile up
            self._answered_at = {name: last for name, last in self._answered_at.items() if last >= at - RECENT_S}
        self._answered_at[scheduler] = max(at, self._answered_at.get(scheduler, at))
