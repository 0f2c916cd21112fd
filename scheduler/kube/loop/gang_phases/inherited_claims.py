"""Passes a shared claim on when the pod ends that got its devices.

The gang of its heir is adopted, also if it has a plan already. Until then the claim counts for that gang's tenant under a
name of its own.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field, replace

from scheduler.gang import events
from scheduler.kube.cluster import shared_claims
from scheduler.kube.device_requests import pod_requests
from scheduler.kube.loop import decisions, usage_updates
from scheduler.kube.objects import claims, pods
from scheduler.kube.tracking import tracked_gangs
from scheduler.model import gangs, names


@dataclass(slots=True, eq=False)
class InheritedClaims:
    """Looks at the claims on which pods stay without the first one.

    Attributes
    ----------
    _counted : set of str
        The names under which the machine counts them.
    """

    core: decisions.Decisions
    usage: usage_updates.UsageUpdates
    _counted: set[str] = field(default_factory=set)

    def count(self, now: float) -> None:
        """Count them before the gang of their first pod gives its quota back: a waiting one would start on that."""
        counted = {gang.name: gang for gang in self._orphans()}
        for name, gang in counted.items():
            if self.core.machine.hidden.get(name) != gang:
                self.core.decide(events.GangHidden(gang), now)
        for name in sorted(self._counted - counted.keys()):
            self.core.decide(events.GangCancelled(name), now)
        self._counted = set(counted)

    def pass_on(self, now: float) -> Iterator[tracked_gangs.TrackedGang]:
        """Yield the gangs that inherit a claim and have given up their plan: each is to be adopted at once."""
        known = self.core.known
        for claim in self._unsettled() if self._counted else ():
            name = _name(claim)
            heir = shared_claims.heir(claim, known) if name in self._counted else None
            gang = self.core.registry.gangs.get(known.holders.get(heir.uid, "")) if heir else None
            holding = self.core.holding(gang) if gang is not None and self._runs(gang) else None
            if gang is None or holding is None or claim.uid in known.receivers:
                continue
            both = replace(holding.gang, roles=(*holding.gang.roles, *self.core.machine.hidden[name].roles))
            # In this order the tenant has the same count whenever the machine looks at its queue.
            self.core.decide(events.GangHidden(replace(both, name=name)), now)
            self.core.drop_plan(gang)
            gang.reopen()
            self.usage.update_foreign_usage(now)
            self.core.decide(events.GangCancelled(gang.key), now)
            self.core.decide(events.GangHidden(both), now)
            self.core.decide(events.GangCancelled(name), now)
            self._counted.remove(name)
            yield gang

    def _runs(self, gang: tracked_gangs.TrackedGang) -> bool:
        """Return whether all pods of a gang's plan are bound and stay: an adoption would lose the place of any other."""
        if gang.plan is None or not gang.settled or gang.unwritten:
            return False
        planned = (self.core.known.pod_of(pod.uid) for pod in gang.plan.pods)
        return all(pod is not None and pod.node and shared_claims.stays(pod) for pod in planned)

    def _unsettled(self) -> list[claims.Claim]:
        known = self.core.known
        return [known.standalone[key] for key in sorted(known.unsettled)]

    def _may_pass(self, claim: claims.Claim) -> bool:
        """Return whether a claim can get an heir while it, its pods and its receiver stay as they are."""
        known = self.core.known
        users = filter(None, map(known.pod, known.gangs.users(claim)))
        staying = {user.uid for user in users if shared_claims.stays(user)}
        ours = any(row.driver in known.options.drivers for row in claim.rows or ())
        return ours and bool(staying) and known.receivers.get(claim.uid) not in staying

    def _orphans(self) -> Iterator[gangs.Gang]:
        """Yield each of the claims as a gang of one pod."""
        known, held = self.core.known, self.core.machine.held
        for claim in self._unsettled():
            pod = shared_claims.heir(claim, known)
            if pod is None:
                if not self._may_pass(claim):
                    known.unsettled.discard((claim.namespace, claim.name))
                continue
            key = known.holders.get(pod.uid, "")
            passes = key in held or claim.uid in known.receivers or _name(claim) in self._counted
            if passes and (role := self._role(claim, pod)) is not None:
                named = pod.labels.get(names.TENANT, "")
                tenant = held[key].gang.tenant if key in held else known.tenant(pod.namespace, named)
                yield gangs.Gang(_name(claim), (role,), priority=pod.priority, tenant=tenant)

    def _role(self, claim: claims.Claim, pod: pods.Pod) -> gangs.Role | None:
        """Return what a claim asks for; None where that can't be read now, so that no adoption could count it either."""
        try:
            request = pod_requests.of(pod, {claim.name: claim.spec}, self.core.view.classes(), self.core.known.live)
        except ValueError:
            return None
        return gangs.Role(_name(claim), 1, request)


def _name(claim: claims.Claim) -> str:
    return f"{claim.namespace}/claim:{claim.name}"
