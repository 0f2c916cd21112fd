"""Counters of GPU time, from the account of GPU-hours."""

from collections.abc import Iterator

from prometheus_client import metrics_core

from scheduler.core.accounting import accounts

CAUSES = {accounts.State.LOST_TO_FAILURES: "failure", accounts.State.LOST_TO_EVICTIONS: "eviction"}


def families(account: accounts.Account) -> Iterator[metrics_core.Metric]:
    """Yield the counters. Those of losses start at 0, or `increase` would miss the first loss."""
    users = [(tenant, model) for tenant, model, _ in account.totals if tenant]
    sums = {(tenant, model, cause): 0.0 for tenant, model in users for cause in CAUSES} | account.totals
    spent = metrics_core.CounterMetricFamily(
        "muster_gpu_seconds",
        "GPU time by state: `used`, `idle`, `reserved`, `unavailable` or `free`. The states add up to all GPUs. Only "
        "the leader counts, so sum over the replicas.",
        labels=["model", "state", "tenant"],
    )
    lost = metrics_core.CounterMetricFamily(
        "muster_lost_gpu_seconds",
        "The part of the used GPU time that a `failure` or an `eviction` threw away later, estimated from the last "
        "reported checkpoint.",
        labels=["cause", "model", "tenant"],
    )
    for (tenant, model, state), gpu_s in sorted(sums.items()):
        if state in CAUSES:
            lost.add_metric([CAUSES[state], model, tenant], gpu_s)
        else:
            spent.add_metric([model, state.value, tenant], gpu_s)
    yield from (spent, lost)
