"""A remedy works: after it, or after the end of its blockers, a gang starts or names another cause."""

import copy
import random
from collections import Counter
from dataclasses import replace

import pytest

from scheduler.core.gang import events
from scheduler.core.gang.diagnosis import blockers, diagnoses, verdicts
from scheduler.core.gang.tenant_specs import Amount
from scheduler.core.model import causes, gangs, requests
from scheduler.core.model.reasons import Reason
from tests.core.gang.tenants.teams import Teams, cluster, quota, tenant

NODES = 6
GPUS = 4 * NODES


class Case:
    """A drawn cluster. `nominal` and `Teams.used` are the test's own books."""

    def __init__(self, seed, diagnosed=True):
        dice, self.gangs, self.cordoned = random.Random(seed), {}, set()
        self.nominal = {name: dice.choice([0, 4, 4, 8, 8, 12]) for name in "abcd"}

        def limits():
            return {"borrow": dice.choice([None, None, 0, 4]), "lend": dice.choice([None, None, 0, 2])}

        children = dice.choice(["", "ab", "abc"])
        tenants = [
            tenant(name, quota(gpus, **limits()), parent="org" * (name in children))
            for name, gpus in self.nominal.items()
        ]
        tenants += [tenant("org", quota(sum(map(self.nominal.get, children)), **limits()))] * bool(children)
        self.teams, shared = Teams.of(*tenants, nodes=(NODES, 0), preempt=dice.random() < 0.5), verdicts.VerdictCache()
        for number in range(dice.randint(4, 12)):
            self._step(dice, f"g{number}")
            for name in self.machine.queue.waiting if diagnosed else ():
                assert shared.get_or_compute_verdict(
                    self.machine, self.gangs[name], diagnoses.diagnose_why_gang_waits(self.machine, name)
                ) == self.verdict(name)

    def _step(self, dice, name):
        if dice.random() < 0.12:
            self.cordoned.add(node := f"l{dice.randrange(NODES)}")
            self.teams.handle(events.NodeCordoned(node))
        elif dice.random() < 0.1 and self.teams.holds:
            self.teams.finish(dice.choice(sorted(self.teams.holds)))
        elif dice.random() < 0.15 and self.gangs:
            self.submit(replace(dice.choice(list(self.gangs.values())), name=name))
        else:
            serves = dice.random() < 0.2
            pods = 1 if serves else dice.choice([1, 1, 1, 2, 2, 3, 5, 7])
            role = gangs.Role("worker", pods, requests.PodRequest(gpus=dice.choice([1, 2, 4, 4])))
            self.submit(gangs.Gang(name, (role,), dice.choice("abcd"), priority=dice.choice([0, 0, 5]), serves=serves))

    @property
    def machine(self):
        return self.teams.machine

    def submit(self, gang):
        self.gangs[gang.name] = gang
        self.teams.handle(events.GangSubmitted(gang))

    def verdict(self, name):
        refusal = diagnoses.diagnose_why_gang_waits(self.machine, name) or self.teams.rejected[name]
        return verdicts.explain_rejection_with_remedies(self.machine, self.gangs[name], refusal)

    def alone(self, name):
        """Return a copy in which no other gang waits, and could take what a remedy frees."""
        other = copy.copy(self)
        other.gangs = dict(self.gangs)
        other.teams = Teams(self.machine.copy(), self.teams.now, dict(self.teams.holds), [], dict(self.teams.rejected))
        for each in reversed([each.gang.name for each in self.machine.queue.entries_in_order()]):
            if each != name:
                other.teams.holds.pop(each, None)
                other.teams.handle(events.GangCancelled(each))
        return other

    def end(self, names):
        for name in list(names):
            self.teams.finish(name)

    def change(self, names, changed):
        specs = self.machine.config.tenants
        specs = (replace(each, quotas=(changed(each.quotas[0]),)) if each.name in names else each for each in specs)
        self.teams.handle(events.TenantsChanged(tuple(specs)))

    def apply(self, name, remedy, verdict):
        gang, facts = self.gangs[name], dict(remedy.facts)
        match remedy.reason:
            case "RaiseLimit":
                more = facts["gpus"]
                self.change(
                    [facts["tenant"]],
                    lambda own: replace(own, borrowing_limit=Amount(own.borrowing_limit.value + more)),
                )
            case "RaiseQuota":
                self.change(
                    [verdict.refusal.message_argument_of_cause("NoQuota", "tenant")], lambda _: quota(gang.gpus)
                )
            case "Lend":
                self.change(facts["tenants"], lambda own: replace(own, lending_limit=None))
            case "EnablePreemption":
                self.machine.config = replace(self.machine.config, preempt=True)
                self.machine.rebuild_quota_ledger()
                self.teams.handle(events.GangCancelled(name))
            case "WaitForGangs":
                self.end(facts["gangs"])
            case "WaitForEnds":
                self.end(self.teams.holds)
            case "RequestLess":
                self.teams.handle(events.GangCancelled(name))
                gang = replace(
                    gang,
                    roles=(gangs.Role("worker", gang.gpus - verdict.refusal.missing, requests.PodRequest(gpus=1)),),
                )
            case "AddNodes":
                self.teams.handle(events.TopologyChanged(cluster(NODES + -(-verdict.refusal.missing // 4), 0)))
            case "Uncordon":
                for node in sorted(self.cordoned):
                    self.teams.handle(events.NodeUncordoned(node))
            case _:
                raise AssertionError(f"unknown remedy {remedy}")
        if not self.machine.is_tracking_gang(name):
            self.submit(gang)


def remedies(verdict):
    """Return those of the verdict, or else the usual ones of its reason."""
    usual = {
        Reason.TOO_LARGE: "AddNodes",
        Reason.GPUS: "WaitForEnds",
        Reason.SHAPE: "WaitForEnds",
        Reason.CLOSED: "Uncordon",
    }
    return verdict.remedies or [causes.Cause(usual[verdict.refusal.reason])]


def cause(verdict):
    """Return the cause without its amounts, since a smaller shortage is no other cause."""
    named = ((each.reason, each.get_fact("tenant")) for each in causes.flatten_nested_causes(verdict.refusal.causes))
    return verdict.refusal.reason, verdict.refusal.permanent, {each for each in named if "Reserved" not in each[0]}


def check_reason(case, name):
    gang, refusal = case.gangs[name], case.verdict(name).refusal
    if case.teams.used(gang.tenant) + gang.gpus <= case.nominal[gang.tenant]:
        assert refusal.reason is not Reason.QUOTA
    if gang.gpus > GPUS:
        assert (refusal.reason, refusal.missing) == (Reason.TOO_LARGE, gang.gpus - GPUS)
    if refusal.message_argument_of_cause("NotLentBy", "tenants") and not refusal.permanent:
        assert gang.gpus <= GPUS - sum(case.teams.usage().values()), "lending would not be enough"
    assert refusal.message_argument_of_cause("NotLent", "model") is None, "the tenant is not named"


def check_blockers(case, name, tried):
    found, emptied = blockers.find_gangs_that_must_end(case.machine, case.gangs[name]), case.alone(name)
    emptied.end(found.gang_names if found else case.teams.holds)
    assert (name in emptied.teams.holds) == bool(found)
    tried["blockers"] += bool(found)
    for spared in found.gang_names if found and not case.machine.config.preempt else ():
        fewer = case.alone(name)
        fewer.end(each for each in found.gang_names if each != spared)
        assert name not in fewer.teams.holds, f"{spared} need not end"


def check_remedies(case, name, tried):
    verdict = case.verdict(name)
    for remedy in remedies(verdict):
        after = case.alone(name)
        after.apply(name, remedy, verdict)
        tried[remedy.reason] += 1
        if name not in after.teams.holds:
            assert remedy.reason not in ("WaitForGangs", "EnablePreemption"), "these promise the start"
            assert cause(after.verdict(name)) != cause(verdict), remedy


@pytest.mark.parametrize(
    "seeds",
    [(*range(25), 124, 187, 236, 293, 430, 458), pytest.param(range(25, 500), marks=pytest.mark.long)],
    ids=["few", "many"],
)
@pytest.mark.regression
def test_a_remedy_works(seeds):
    tried = Counter()
    for seed in seeds:
        drawn = Case(seed)
        for name in (*drawn.machine.queue.waiting, *drawn.teams.rejected):
            try:
                check_reason(drawn, name)
                case = drawn.alone(name)
                if name not in case.teams.holds:
                    check_remedies(case, name, tried)
                    check_blockers(case, name, tried)
            except Exception as error:
                error.add_note(f"seed {seed}, gang {name}: {drawn.verdict(name)}")
                raise
    assert all(tried[each] for each in ("blockers", "RaiseLimit", "Lend", "WaitForGangs", "RequestLess", "AddNodes")), (
        tried
    )


def test_a_diagnosis_changes_no_decision():
    for seed in range(15):
        asked, quiet = Case(seed), Case(seed, diagnosed=False)
        assert asked.teams.evictions == quiet.teams.evictions
        assert [each.placement for each in asked.machine.placed_gangs] == [
            each.placement for each in quiet.machine.placed_gangs
        ]
