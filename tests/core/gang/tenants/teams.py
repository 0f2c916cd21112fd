"""A cluster of two GPU models, tenants for it, and an independent account of what they hold."""

from collections import Counter
from dataclasses import dataclass, field

from scheduler.core.gang import decision_machine, effects, events, tenant_specs
from scheduler.core.model import gangs, requests
from scheduler.core.model.machine_models import gpu_models
from scheduler.core.placement import scoring_policies, scorings
from tests.core.placement import fleets
from tests.support import installed

L40S, B200 = gpu_models.L40S.name, gpu_models.B200_SXM_180.name


def cluster(l40s=3, b200=3):
    """Return so many nodes of each model, with four GPUs each."""
    models = {f"l{number}": L40S for number in range(l40s)} | {f"b{number}": B200 for number in range(b200)}
    built = {
        name: fleets.machine(name, 4, model=gpu_models.catalog_model_or_placeholder(model))
        for name, model in models.items()
    }
    policy = scoring_policies.ScoringPolicy(
        metadata=scoring_policies.Metadata(name="test"), spec=scoring_policies.Spec()
    )
    return scorings.compile_scoring(policy, fleets.fleet(dict.fromkeys(models, ("block", "rack")), built))


def quota(nominal=0, model="", borrow=None, lend=None):
    def amount(value):
        return (
            tenant_specs.Amount(float(value[:-1]), True)
            if isinstance(value, str)
            else tenant_specs.Amount(float(value))
        )

    return tenant_specs.GpuQuota(
        model, amount(nominal), *(None if each is None else amount(each) for each in (borrow, lend))
    )


def tenant(name, *quotas, **fields):
    return tenant_specs.Tenant(name, quotas=quotas, **fields)


@dataclass
class Teams:
    """Drives a machine, and adds up who holds what from its effects alone."""

    machine: decision_machine.Machine
    now: float = 0.0
    holds: dict[str, tuple[str, Counter]] = field(default_factory=dict)
    evictions: list[effects.Evict] = field(default_factory=list)
    rejected: dict = field(default_factory=dict)
    made: int = 0
    decider: object = None

    @classmethod
    def of(cls, *tenants, nodes=(3, 3), **config):
        """Fair share preempts at once by default here, so that short histories exercise its rules."""
        config.setdefault("fair_share_after_s", 0.0)
        return cls(decision_machine.Machine(cluster(*nodes), installed.queue(tenants=tenants, **config)))

    def handle(self, event, after_s=1.0):
        self.now += after_s
        for effect in (self.decider or self.machine).handle(event, self.now):
            if isinstance(effect, effects.Start | effects.Refill):
                models = Counter()
                for grant in effect.placement.grants:
                    node = self.machine.scoring.topology.nodes[grant.node]
                    models[L40S if node.name.startswith("l") else B200] += grant.mask.bit_count()
                self.holds[effect.gang.name] = effect.gang.tenant, models
            elif isinstance(effect, effects.Evict):
                del self.holds[effect.gang.name]
                self.evictions.append(effect)
            elif isinstance(effect, effects.Reject):
                self.rejected[effect.gang.name] = effect.rejection

    def submit(self, tenant, count=1, pods=1, gpus=4, models=(), **fields):
        """Submit some equal gangs, and return the name of the last."""
        for _ in range(count):
            self.made += 1
            role = gangs.Role("worker", pods, requests.PodRequest(gpus=gpus, gpu_models=models))
            name = f"{tenant}-{self.made}"
            self.handle(events.GangSubmitted(gangs.Gang(name, (role,), tenant, **fields)))
        return name

    def finish(self, name, after_s=1.0):
        self.holds.pop(name, None)
        self.handle(events.GangFinished(name), after_s)

    def used(self, tenant, model=""):
        own = (models for owner, models in self.holds.values() if owner == tenant)
        return sum(models[model] if model else models.total() for models in own)

    def usage(self):
        return {owner: self.used(owner) for owner, _ in self.holds.values()}

    def churn(self, rounds, every_s=600.0):
        """End the oldest gang again and again, and submit another of its tenant; return the mean use of each."""
        total = Counter()
        for _ in range(rounds):
            name, (owner, models) = next(iter(self.holds.items()))
            self.finish(name, every_s)
            self.submit(owner, gpus=models.total())
            total.update(self.usage())
        return {owner: gpus / rounds for owner, gpus in total.items()}
