"""A decision machine on three racks, and the steps with which a test sets a scene on it."""

import functools
from dataclasses import replace

from scheduler.core.gang import effects, events
from scheduler.core.placement import scorings
from scheduler.core.snapshot import snapshots
from scheduler.inputs import policies
from tests.core.gang.tenants import teams
from tests.core.placement import fleets
from tests.support import installed
from tests.support.small_core import gang

LOW, MID, HIGH = 10, 100, 1000
A, B, C = ("a0", "a1"), ("b0", "b1"), ("c0", "c1", "c2", "c3")


@functools.cache
def scoring(nodes=(), apart="", **fields):
    """Return racks a, b and c of nodes with 8 GPUs. Some `nodes` have other fields, and one may be in a rack `apart`."""
    built = {name: fleets.machine(name, 8, 128) for name in (*A, *B, *C)}
    built |= {name: replace(built[name], **fields) for name in nodes}
    paths = {name: ("block", name[0] + "-apart" * (name == apart)) for name in built}
    policy = policies.load("muster")
    run_time = policy.spec.run_time.model_copy(update={"crossing_percent": {"rack": 10} if apart else {}})
    policy = policy.model_copy(update={"spec": policy.spec.model_copy(update={"run_time": run_time})})
    return scorings.compile_scoring(policy, fleets.fleet(paths, built))


class Site:
    def __init__(self, machine=installed.HealthyMachine, **config):
        settings = replace(installed.QUEUE, **config)
        self.machine, self.now, self.evicted = machine(scoring(), settings), 1000.0, set()

    def send(self, event):
        self.now += 1
        decided = self.machine.handle(event, self.now)
        self.machine.check_invariants()
        self.evicted |= {each.gang.name for each in decided if isinstance(each, effects.Evict)}

    def set(self, **config):
        self.machine.config = replace(self.machine.config, **config)

    def grant(self, node, gpus):
        row = self.machine.scoring.topology.row[node]
        free = [gpu for gpu in range(8) if self.machine.snapshot.is_gpu_free(row, gpu)]
        return snapshots.Grant(row, sum(1 << gpu for gpu in free[:gpus]), snapshots.FULL, cpu_milli=1000)

    def run(self, own, nodes):
        self.send(events.Adopted(own, tuple(self.grant(node, own.gpus // own.size) for node in nodes), ran_s=600.0))
        assert own.name in self.machine.placed_gangs

    def fill(self, nodes, gpus):
        """Take GPUs with a gang that never gives way."""
        self.run(gang(f"fixed{self.now}", len(nodes), gpus, priority=HIGH + 1, tenant="fixed"), nodes)

    def submit(self, own, **fields):
        self.send(events.GangSubmitted(own, **fields))

    def set_quotas(self, **gpus):
        self.send(events.TenantsChanged(tuple(teams.tenant(name, teams.quota(n)) for name, n in gpus.items())))

    def nodes(self, placement=None):
        return self.machine.capacity.node_names_of(
            (placement or self.machine.placed_gangs["own"].placement).grants[-2:]
        )
