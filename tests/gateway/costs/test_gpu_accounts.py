"""Budgets as metrics: what a tenant has used, what it may use, and what happens beyond that."""

import prometheus_client

from muster_gateway.costs import gpu_accounts
from muster_gateway.policies import policy_documents

NOW = 1_800_000_000.0
VIEW = {"pools": {"ml/chat": {"endpoints": [{"uid": "a", "gpu_milli": 8000}]}}}


def spec(*tenants):
    return policy_documents.PolicySpec.model_validate({"tenants": tenants, "rules": [{"name": "all", "when": "true"}]})


def test_use_and_budget_are_metrics_while_there_is_a_budget(tmp_path):
    registry, published = prometheus_client.CollectorRegistry(), []
    account = gpu_accounts.GpuAccounts(
        registry, tmp_path / "budgets.json", lambda value, now: published.append(value), replicas=2
    )
    account.endpoints = VIEW
    limited = {"name": "research", "budget": {"gpuHours": 4, "over": "refuse"}}
    account.close(NOW, spec(limited, {"name": "sales"}))
    account.used([("a", "research", "ml/chat", NOW, NOW + 3600, True)])
    for after in (1800, 3600):
        account.close(NOW + after, spec(limited, {"name": "sales"}))

    def values():
        families = ("muster_gateway_budget_used_gpu_hours", "muster_gateway_budget_gpu_hours")
        labels = {"tenant": "research", "over": "refuse"}
        return [registry.get_sample_value(name, labels) for name in families]

    assert values() == [8, 4]
    assert published[-1]["research"]["refuse"]
    assert registry.get_sample_value("muster_gateway_budget_gpu_hours", {"tenant": "sales", "over": "warn"}) is None
    account.close(NOW + 3600, spec({"name": "research"}))
    assert values() == [None, None]
