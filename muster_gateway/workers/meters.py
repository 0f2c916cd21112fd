"""Metrics of the workers, added up over their processes.

prometheus_client reads the environment when it is imported. So the keeper sets ``PROMETHEUS_MULTIPROC_DIR`` for its workers,
and reads their files itself.
"""

import prometheus_client

from muster_gateway.authorisation.decisions import STATUS, Decision

BUCKETS = (0.0005, 0.001, 0.002, 0.003, 0.005, 0.01, 0.025, 0.05, 0.1, 0.5, 1.0)
"""Seconds; the goal is 5 ms for the whole check, as the gateway sees it."""


class Meters:
    """What is counted for each decision."""

    def __init__(self, registry: prometheus_client.CollectorRegistry) -> None:
        self._decisions = prometheus_client.Counter(
            "muster_gateway_decisions",
            "Decisions about requests, by hook, outcome and the policy rule that decided.",
            ["hook", "outcome", "rule"],
            registry=registry,
        )
        self._seconds = prometheus_client.Histogram(
            "muster_gateway_decision_seconds",
            "Time taken to decide on a request, including the write of its audit record.",
            ["hook"],
            buckets=BUCKETS,
            registry=registry,
        )
        self._unserved = prometheus_client.Counter(
            "muster_gateway_unserved_requests",
            "Requests that the rules allow but no endpoint may serve. The cause is `unknown-pool`, `no-ready-pod`, "
            "`other-tenants`, `faulty-gpus`, `long-hint`, or `unconfirmed-pick`, which counts each of Envoy's attempts.",
            ["pool", "cause"],
            registry=registry,
        )
        self._children: dict[tuple[str, str, str], prometheus_client.Counter] = {}
        for outcome in STATUS:
            self._decisions.labels("authorisation", outcome, "")
        self._timed = {hook: self._seconds.labels(hook) for hook in ("authorisation", "evaluation")}

    def decided(self, hook: str, decision: Decision, seconds: float) -> None:
        """Count a decision."""
        if decision.cause:
            self._unserved.labels(decision.pool, decision.cause).inc()
        if hook not in self._timed:  # a later check of a request that was counted already
            return
        key = (hook, decision.outcome, decision.rule)
        child = self._children.get(key)
        if child is None:
            child = self._children[key] = self._decisions.labels(*key)
        child.inc()
        self._timed[hook].observe(seconds)
