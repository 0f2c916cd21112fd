"""Replicas of the gateway that keep their accounts in one store in memory."""

from dataclasses import dataclass, field

import prometheus_client

from muster_gateway.costs import (
    gpu_accounts,
    ledger_stores,
)
from muster_gateway.policies import policy_documents

NOW = 1_800_000_000.0
VIEW = {"pools": {"ml/chat": {"endpoints": [{"uid": uid, "gpu_milli": 1000} for uid in "ab"]}}}


def spec(**tenant) -> policy_documents.PolicySpec:
    rules = [{"name": "all", "when": "true"}]
    return policy_documents.PolicySpec.model_validate({"tenants": [{"name": "research", **tenant}], "rules": rules})


@dataclass
class Memory:
    """A store whose next write can fail, before or after it is carried out."""

    data: bytes = b""
    failure: str = ""

    async def read(self) -> bytes:
        return self.data

    async def write(self, data: bytes) -> bool:
        failure, self.failure = self.failure, ""
        if failure in ("", "after"):
            self.data = data
        if failure in ("before", "after"):
            raise TimeoutError
        return not failure


@dataclass
class Replicas:
    folder: object
    store: ledger_stores.Store = field(default_factory=Memory)
    every: list[gpu_accounts.GpuAccounts] = field(default_factory=list)
    views: dict[str, dict] = field(default_factory=dict)

    def start(self, name: str, **more) -> gpu_accounts.GpuAccounts:
        def publish(view, now):
            self.views[name] = view

        registry, more = prometheus_client.CollectorRegistry(), {"store": self.store, "endpoints": VIEW} | more
        self.every.append(
            gpu_accounts.GpuAccounts(registry, self.folder / "budgets.json", publish, writer=name, **more)
        )
        return self.every[-1]

    def total(self, name: str, **labels: str) -> float:
        samples = (sample for each in self.every for family in each.registry.collect() for sample in family.samples)
        named = (sample for sample in samples if sample.name == f"muster_gateway_{name}")
        return sum(sample.value for sample in named if labels.items() <= sample.labels.items())
