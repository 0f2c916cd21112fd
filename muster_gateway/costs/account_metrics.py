"""Metrics of the accounts. The sum over all replicas is the whole, of counters and of budgets alike."""

from collections.abc import Iterable, Mapping
from typing import Any

import prometheus_client
import structlog

from muster_gateway.costs import accounts, open_requests, served_requests
from muster_gateway.policies.policy_documents import PolicySpec

UNREPORTED_S = 120.0
REMIND_S = 3600.0

MISSING = {
    "log": "requests are allowed but never reported as served, so nothing is charged and no budget can refuse; "
    "send the gateway's access log to Muster",
    "hint": "requests are served without their hint, so they can reach endpoints of other tenants and faulty GPUs; "
    "give the endpoint picker Muster's hint",
    "pool": "requests reach the pods of a pool by a route that does not name it, so they get no hint; "
    "name the pool in the route's authorisation",
    "tokens": "the gateway counts no tokens, so the tenant's limits in tokens can't refuse; add the filter that "
    "counts them, and deny WebSockets, in which it counts none",
}

log = structlog.get_logger()


class AccountMetrics:
    """The metrics, and the warnings about what the gateway does not deliver."""

    def __init__(self, registry: prometheus_client.CollectorRegistry) -> None:
        labels, budget = ["tenant", "pool"], ["tenant", "over"]
        self._seconds = prometheus_client.Counter(
            "muster_gateway_gpu_seconds",
            "GPU time of each pool, by the tenant whose requests used it. The tenant `(idle)` is time without "
            "requests.",
            labels,
            registry=registry,
        )
        self._cost = prometheus_client.Counter(
            "muster_gateway_cost", "Cost of the GPU time, at the policy's gpuHourCost.", labels, registry=registry
        )
        self._successful = prometheus_client.Counter(
            "muster_gateway_successful_requests",
            "Requests that a model server has answered.",
            labels,
            registry=registry,
        )
        self._tokens = prometheus_client.Counter(
            "muster_gateway_tokens",
            "Tokens by type (`input` or `output`) and by the source of the count: the response's `usage`, the "
            "`gateway` or an `estimate`.",
            [*labels, "type", "source"],
            registry=registry,
        )
        self._estimated = prometheus_client.Counter(
            "muster_gateway_estimated_requests",
            "Requests whose tokens were estimated, because the response had no final count.",
            labels,
            registry=registry,
        )
        self._lost = prometheus_client.Counter(
            "muster_gateway_lost_requests",
            "Allowed requests whose end the access log never reported. Sum over the replicas.",
            ["pool"],
            registry=registry,
        )
        self._repeated = prometheus_client.Counter(
            "muster_gateway_repeated_reports",
            "Entries of the access log that were ignored, because the end of their request had already been reported.",
            registry=registry,
        )
        self._incomplete = prometheus_client.Counter(
            "muster_gateway_incomplete_requests",
            "Served requests whose `pool`, `hint` or `tokens` were lost because of the gateway's configuration.",
            ["pool", "missing"],
            registry=registry,
        )
        self._unreported = prometheus_client.Gauge(
            "muster_gateway_unreported_seconds",
            "How long requests have been allowed without the access log reporting any as served.",
            ["pool"],
            registry=registry,
        )
        self._age = prometheus_client.Gauge(
            "muster_gateway_accounts_age_seconds",
            "Time since this replica last exchanged its accounts with the other replicas.",
            registry=registry,
        )
        self._budgets = {
            "used_gpu_hours": prometheus_client.Gauge(
                "muster_gateway_budget_used_gpu_hours",
                "GPU-hours that a tenant has used in the current budget period. Sum over the replicas. `over` "
                "says what happens beyond the budget: `warn` or `refuse`.",
                budget,
                registry=registry,
            ),
            "gpu_hours": prometheus_client.Gauge(
                "muster_gateway_budget_gpu_hours",
                "A tenant's budget in GPU-hours. Sum over the replicas.",
                budget,
                registry=registry,
            ),
            "used_tokens": prometheus_client.Gauge(
                "muster_gateway_budget_used_tokens",
                "Tokens that a tenant has used in the current budget period. Sum over the replicas.",
                budget,
                registry=registry,
            ),
            "tokens": prometheus_client.Gauge(
                "muster_gateway_budget_tokens",
                "A tenant's budget in tokens. Sum over the replicas.",
                budget,
                registry=registry,
            ),
        }
        self._warned: dict[tuple[str, str], float] = {}

    def served(self, reports: Iterable[served_requests.Report], repeated: int, spec: PolicySpec) -> None:
        """Count the requests that have ended, and the number of reports that were ignored as `repeated`."""
        self._repeated.inc(repeated)
        limited = {tenant.name for tenant in spec.tenants if tenant.limits_tokens}
        for report in reports:
            if not report.is_running:
                self._ended(report, report.tenant in limited)

    def _ended(self, report: served_requests.Report, limits_tokens: bool) -> None:
        """Count a request; missing tokens matter only where its tenant has a limit."""
        if report.is_successful:
            self._successful.labels(report.tenant, report.pool).inc()
        self._count_tokens(report, report.source)
        for missing in report.missing:
            if missing != "tokens" or limits_tokens:
                self._incomplete.labels(report.pool, missing).inc()
                self._warn(missing, report.pool, report.end)

    def lost(self, losses: open_requests.Losses) -> None:
        """Count the requests that this replica has found to be lost, and the tokens that it has charged for them."""
        for pool, count in losses.counts.items():
            self._lost.labels(pool).inc(count)
            log.warning("the access log never reported the end of allowed requests", pool=pool, requests=count)
        for request in losses.running:
            if request.tokens:
                self._count_tokens(request, "estimate")

    def _count_tokens(self, request: served_requests.Report | open_requests.Running, source: str) -> None:
        if source == "estimate":
            self._estimated.labels(request.tenant, request.pool).inc()
        for kind, count in (("input", request.input_tokens), ("output", request.output_tokens)):
            if count:
                self._tokens.labels(request.tenant, request.pool, kind, source).inc(count)

    def charged(self, bookings: Iterable[accounts.Booking], spec: PolicySpec) -> None:
        """Count the GPU time that this replica has charged."""
        prices = {pool.name: pool.gpu_hour_cost for pool in spec.pools}
        for booking in bookings:
            seconds = booking.amount / accounts.GPU_SECOND
            self._seconds.labels(booking.tenant, booking.pool).inc(seconds)
            if price := prices.get(booking.pool, 0.0):
                self._cost.labels(booking.tenant, booking.pool).inc(seconds / 3600 * price)

    def budgets(self, view: Mapping[str, Mapping[str, Any]], spec: PolicySpec, replicas: int) -> None:
        """Show the budgets. All replicas know the same, so each shows an equal part."""
        for name, gauge in self._budgets.items():
            gauge.clear()  # tenants and their budgets come and go with the policy
            for tenant in spec.tenants:
                if tenant.budget is not None and name in view[tenant.name]:
                    gauge.labels(tenant.name, tenant.budget.over).set(view[tenant.name][name] / replicas)

    def health(self, unreported: Mapping[str, tuple[float, float]], exchanged: float, now: float) -> None:
        """Show which pools the access log is silent about, and how old the accounts are."""
        self._age.set(now - exchanged)
        self._unreported.clear()
        for pool, (since, _) in unreported.items():
            self._unreported.labels(pool).set(now - since)
            if now - since > UNREPORTED_S:
                self._warn("log", pool, now)

    def _warn(self, missing: str, pool: str, now: float) -> None:
        if now >= self._warned.get((missing, pool), now):
            self._warned[missing, pool] = now + REMIND_S
            log.warning(MISSING[missing], pool=pool, details="muster-gateway envoy check")
