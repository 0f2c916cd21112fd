"""Metrics for the leader's work: loop iterations, decisions, plan writes, and the start latency of gangs."""

import functools
from collections.abc import Sequence

import prometheus_client

from scheduler.controller.writer import leader_listeners, timelines
from scheduler.core.gang import effects, events

TURN_S = (0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.25, 1.0, 5.0)
DECISION_S = (0.0001, 0.0002, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.5, 2.0)
STAGE_S = (0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0, 30.0)
GANG_S = (0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 15.0, 60.0, 300.0, 1800.0, 7200.0)
PODS = (1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024, 4096)

OUTCOMES = {
    effects.Conflict: "conflict",
    effects.Evict: "evict",
    effects.EvictPods: "evict",
    effects.Start: "start",
    effects.Refill: "refill",
    effects.Expire: "expire",
    effects.Reject: "reject",
    effects.Wait: "wait",
}
"""The `outcome` label for each effect, by precedence. An event that evicts one gang and starts another counts as `evict`."""

NOTHING = "nothing"

EVICTIONS = tuple(reason for reason in effects.Eviction if reason.rule.in_metric)
"""The reasons for which Muster evicts whole gangs. Kubernetes itself evicts pods on a failed node or device."""

STAGES = ("free", "record", "claims", "release", "status", "rollback", "write")


class EventCounters(leader_listeners.Listener):
    """Updates Prometheus counters and histograms from the notifications of `leader_listeners.Observer`."""

    def __init__(self, registry: prometheus_client.CollectorRegistry) -> None:
        self._turns = prometheus_client.Histogram(
            "muster_turn_duration_seconds",
            "Duration of one iteration of the control loop, which processes changes and starts the resulting writes.",
            buckets=TURN_S,
            registry=registry,
        )
        self._decisions = prometheus_client.Histogram(
            "muster_decision_duration_seconds",
            "Time taken to decide on one event, by outcome: start, refill, wait, reject, evict, expire, "
            "conflict or nothing.",
            ["outcome"],
            buckets=DECISION_S,
            registry=registry,
        )
        self._plan_pods = prometheus_client.Histogram(
            "muster_plan_pods", "The number of pods in each placement.", buckets=PODS, registry=registry
        )
        self._stages = prometheus_client.Histogram(
            "muster_write_duration_seconds",
            "Time taken to write a placement (stage `write`) and its steps: `free` (waiting for other claims "
            "to release the devices), `record`, `claims`, `release` (pinning and ungating the pods), `status` "
            "and `rollback`. The result is ok or failed.",
            ["stage", "result"],
            buckets=STAGE_S,
            registry=registry,
        )
        self._written, self._bound = (
            prometheus_client.Histogram(
                f"muster_gang_{name}_seconds",
                f"Time from seeing the last pod of a gang until all its pods are {text}. "
                "`waited` is true if the gang had to wait for capacity.",
                ["waited"],
                buckets=GANG_S,
                registry=registry,
            )
            for name, text in (("written", "ungated"), ("bound", "bound"))
        )
        self._evictions = prometheus_client.Counter(
            "muster_evictions",
            "Whole gangs that Muster evicted, by eviction reason. Pods on a failed node or device are evicted "
            "by Kubernetes and are not counted.",
            ["reason"],
            registry=registry,
        )
        self._conflicts, self._expired, self._rolled_back, self._fenced, self._recovered, self._unlogged = (
            prometheus_client.Counter(f"muster_{name}", text, registry=registry)
            for name, text in (
                ("device_conflicts", "Gangs found to hold devices that another claim also holds."),
                (
                    "expired_reservations",
                    "Device reservations that expired because the gang's pods were not created in time.",
                ),
                ("failed_plans", "Placements that could not be made or written completely. The gang is placed again."),
                ("fenced_writes", "Writes that were refused because this replica was no longer the leader."),
                ("recovered_plans", "Unfinished placements of an earlier leader that were completed or rolled back."),
                (
                    "decision_logs_ended",
                    "Decision logs that ended because they could not be written. Scheduling continues.",
                ),
            )
        )
        self._decisions_of = functools.cache(self._decisions.labels)  # finding a label costs more than counting
        self._start()

    def _start(self) -> None:
        """Create all labelled series, so that rates exist before the first event."""
        for outcome in (*OUTCOMES.values(), NOTHING):
            self._decisions.labels(outcome)
        for stage in STAGES:
            self._stages.labels(stage, "ok")
        for waited in ("false", "true"):
            self._written.labels(waited)
            self._bound.labels(waited)
        for reason in EVICTIONS:
            self._evictions.labels(reason.value)

    def turned(self, seconds: float) -> None:
        self._turns.observe(seconds)

    def unlogged(self) -> None:
        """Count a decision log that ended early."""
        self._unlogged.inc()

    def decided(self, event: events.Event, decided: Sequence[effects.Effect], seconds: float) -> None:
        kinds = {type(effect) for effect in decided}
        outcome = next((word for kind, word in OUTCOMES.items() if kind in kinds), NOTHING)
        self._decisions_of(outcome).observe(seconds)
        for effect in decided:
            match effect:
                case effects.Start(_, placed) | effects.Refill(_, placed):
                    self._plan_pods.observe(len(placed.grants))
                case effects.Evict(_, _, reason):
                    self._evictions.labels(reason.value).inc()
                case effects.Conflict():
                    self._conflicts.inc()
                case effects.Expire():
                    self._expired.inc()

    def stage(self, timeline: timelines.Timeline, name: str, began: float, ended: float, problem: str) -> None:
        self._stages.labels(name, "failed" if problem else "ok").observe(ended - began)

    def written(self, timeline: timelines.Timeline, seconds: float) -> None:
        self._written.labels(str(timeline.waited).lower()).observe(seconds)

    def bound(self, timeline: timelines.Timeline, seconds: float) -> None:
        self._bound.labels(str(timeline.waited).lower()).observe(seconds)

    def failed(self, timeline: timelines.Timeline, problem: str) -> None:
        self._rolled_back.inc()

    def fenced(self) -> None:
        self._fenced.inc()

    def recovered(self, plans: int) -> None:
        self._recovered.inc(plans)
