"""Metrics for the informer store's watches: lists, interruptions, and how stale the cache may be."""

import functools
import time
from collections import Counter
from collections.abc import Callable, Iterator

import prometheus_client
from prometheus_client import metrics_core, registry

from scheduler.common.apiserver import watch
from scheduler.inputs.cluster import caches
from scheduler.programs.service.metrics.gauges import gauge


class Watches(registry.Collector):
    """A Prometheus collector for watch events. The watch cache calls `heard` for each event.

    Parameters
    ----------
    cache : callable
        Returns the current cluster cache, or None before the first sync.
    """

    def __init__(
        self, own: prometheus_client.CollectorRegistry, cache: Callable[[], caches.ClusterCache | None]
    ) -> None:
        self._cache = cache
        self._lists = prometheus_client.Counter(
            "muster_mirror_lists",
            "Full lists read from the API server: one at start, one of each small kind at a takeover, and "
            "more after gaps in a watch.",
            ["kind"],
            registry=own,
        )
        self._interruptions = prometheus_client.Counter(
            "muster_mirror_interruptions",
            "Watches that broke, stalled or were refused. The API server's regular timeouts are not counted.",
            ["kind"],
            registry=own,
        )
        self._changes = prometheus_client.Counter(
            "muster_mirror_changes", "Changes received through watches.", ["kind"], registry=own
        )
        self._changes_of = functools.cache(self._changes.labels)  # finding a label costs more than counting
        self._broken: dict[str, float] = {}
        for kind in caches.KINDS:  # create the series, so that rates exist before the first event
            for counter in (self._lists, self._interruptions, self._changes):
                counter.labels(kind.name)
        own.register(self)

    def heard(self, kind: str, event: watch.Event) -> None:
        """Count a watch event, and track since when the watch of `kind` has been interrupted."""
        match event:
            case watch.Interrupted():
                self._interruptions.labels(kind).inc()
                self._broken.setdefault(kind, time.monotonic())
                return
            case watch.Listed():
                self._lists.labels(kind).inc()
            case watch.Changed() | watch.Deleted():
                self._changes_of(kind).inc()
        self._broken.pop(kind, None)

    def began(self) -> None:
        """Clear the recorded interruptions, because a change of leadership starts new watches."""
        self._broken.clear()

    def collect(self) -> Iterator[metrics_core.Metric]:
        cache, now = self._cache(), time.monotonic()
        objects = {kind.name: len(cache.store[kind.name]) for kind in cache.store.kinds} if cache else {}
        unreadable = Counter(kind for kind, _ in cache.store.unreadable) if cache else Counter()
        unavailable = cache.store.unavailable if cache else set()
        required = {kind.name for kind in caches.KINDS if kind.required}
        watched = required | (cache.store.served.keys() - unavailable) if cache else set()
        ages = ((kind, now - self._broken.get(kind, now) if kind in watched else 0.0) for kind in objects)
        yield gauge(
            "muster_mirror_unavailable",
            "1 while an optional kind cannot be listed. The decisions that need it wait.",
            ["kind"],
            ((kind, int(kind in unavailable)) for kind in objects),
        )
        yield gauge(
            "muster_mirror_age_seconds",
            "Time since the watch of a kind was interrupted. 0 while the watch is open, and for a kind that is not "
            "installed or was never listed.",
            ["kind"],
            ages,
        )
        yield gauge("muster_mirror_objects", "Objects of a kind in the scheduler's cache.", ["kind"], objects.items())
        counts = ((kind, unreadable[kind]) for kind in objects)
        yield gauge(
            "muster_mirror_unreadable_objects",
            "Objects that are ignored because they cannot be parsed or are quarantined. The log names them.",
            ["kind"],
            counts,
        )
