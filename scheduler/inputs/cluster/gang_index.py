"""Indexes pods by gang, and maps each watch event to the gangs that must be reconciled."""

import operator
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import KW_ONLY, dataclass, field, fields, replace
from functools import cache
from typing import Any

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import names
from scheduler.inputs.cluster import informer_store, pending_changes, reconcile_debounce
from scheduler.inputs.cluster.indexes import surplus_pods
from scheduler.inputs.cluster.subscriptions import PUBLISHED_DEVICES, Subscriptions
from scheduler.inputs.objects import claims, kueue, pods
from scheduler.inputs.workloads import (
    derivations,
    gang_specs,
    identities,
    observed_gangs,
    operators,
    watched_kinds,
    well_known,
)
from scheduler.inputs.workloads.groups import group_labels, group_rules


@dataclass(slots=True, eq=False)
class GangIndex:
    """An index of pods by gang, which queues the gangs that a change affects in `pending`.

    Attributes
    ----------
    subscriptions : Subscriptions
        Other cluster changes that the gangs depend on.
    objects : Objects
        The read-only view of the cluster that operators use.
    tiers : Counter of (int, str)
        The number of `Affects.TIERS` objects, by tier number and tier name.
    levels : frozenset of str
        Every name and label that identifies a topology level.
    derived : dict of key to Derivation
        The latest derivation of each gang that has pods.
    """

    _: KW_ONLY
    pending: pending_changes.PendingChanges = field(default_factory=pending_changes.PendingChanges)
    objects: gang_specs.Objects = gang_specs.NOTHING
    tiers: Counter[tuple[int, str]] = field(default_factory=Counter)
    levels: frozenset[str] = frozenset()
    subscriptions: Subscriptions = field(default_factory=Subscriptions)
    progress: reconcile_debounce.PlanProgress = field(default_factory=reconcile_debounce.PlanProgress, init=False)
    derived: dict[str, derivations.Derivation] = field(default_factory=dict, init=False)
    _grouped: dict[informer_store.Key, set[informer_store.Key]] = field(default_factory=lambda: defaultdict(set))
    _sharing: dict[informer_store.Key, Counter[str]] = field(default_factory=dict)
    _linking: dict[informer_store.Key, set[str]] = field(default_factory=lambda: defaultdict(set))
    _single: dict[informer_store.Key, set[str]] = field(default_factory=lambda: defaultdict(set))
    _standalone: dict[informer_store.Key, set[informer_store.Key]] = field(
        default_factory=lambda: defaultdict(set)
    )  # by Job
    _labelled: dict[tuple[str, str, str], set[informer_store.Key]] = field(default_factory=lambda: defaultdict(set))
    _identity: dict[informer_store.Key, observed_gangs.Identity] = field(default_factory=dict)
    _members: dict[str, dict[informer_store.Key, pods.Pod]] = field(default_factory=dict)
    _surplus: dict[str, surplus_pods.Surplus] = field(default_factory=dict)  # these pods are not in `_members`
    _known: dict[str, observed_gangs.Identity] = field(default_factory=dict)
    _named: dict[tuple[str, str], set[str]] = field(default_factory=lambda: defaultdict(set))
    _users: dict[informer_store.Key, set[informer_store.Key]] = field(default_factory=lambda: defaultdict(set))
    _granted: dict[informer_store.Key, set[tuple[str, int]]] = field(default_factory=lambda: defaultdict(set))
    _heeded: dict[str, observed_gangs.Identity] = field(default_factory=dict)  # `_known` without `_is_bystander` pods

    def change(self, change: informer_store.Change) -> None:
        """Update the indexes for a changed object of any kind, and queue the affected gangs for reconciliation."""
        self._notify(change)
        match change.kind:
            case "pods" if not self._update_surplus(change):
                self._pod(change.key, change.before, change.after)
            case "claims" if not _alike(change.before, change.after, "version", "finalizers"):
                self._claim(change)
            case "templates":
                self._mark(self._of_template(*change.key))
            case "namespaces" if change.before != change.after:
                self._mark(self._heeded_in(change.key[1]))
            case "inferencepools" if _policy(change.before) != _policy(change.after):
                self._mark(self._heeded_in(change.key[0]))
            case kueue.WORKLOADS:
                self._workload(change)
            case "workloads.raw":
                self._mark(self._named.get(change.key, ()))
            case "priorityclasses":  # a PodGroup may reference the class
                self._mark_grouped()
            case "statefulsets" if change.before is not None and change.before != change.after:
                self._mark(self._terminating_gangs_in(change.key[0]))
            case store if watch := operators.registry().stores.get(store):
                self._of_operator(watch, change)

    def _of_operator(self, watch: watched_kinds.WatchedKind[Any], change: informer_store.Change) -> None:
        namespace = change.key[0]
        match watch.affects:
            case watched_kinds.Affects.OWNED if watch.label:
                self._relabel(watch, change)
            case watched_kinds.Affects.OWNED:
                if (own := watch.pod_group(change.after))[0] and own != watch.pod_group(change.before):
                    self._regroup(self._grouped.get((namespace, own[0]), ()))
                self._regroup(self._independent(watch.kind, change))
                self._mark(self._named.get(change.key, ()))
            case watched_kinds.Affects.MEMBERS:
                self._regroup(self._grouped.get(change.key, ()))
            case watched_kinds.Affects.LABELLED:
                self._pod_group(change)
            case watched_kinds.Affects.NAMESPACE:
                self._regroup({key for group, keys in self._grouped.items() if group[0] == namespace for key in keys})
            case watched_kinds.Affects.GROUPS if change.before != change.after:
                self._mark_grouped()
            case watched_kinds.Affects.TIERS:
                self._tier(change)

    def _independent(self, kind: str, change: informer_store.Change) -> list[informer_store.Key]:
        """Return the pods of a new or edited owner that were independent of each other, or have become so."""
        owning = operators.registry().workloads.get(kind)
        if owning is None or change.after is None or _settings(change.before) == _settings(change.after):
            return []
        self.end_surplus(gang := owning.gang_identity_of_owner(*change.key).key)
        members = self._members.get(gang, {})
        leaving = (key for key, pod in members.items() if owning.is_pod_independent_of_siblings(pod, self.objects))
        return [*self._standalone.get(change.key, ()), *leaving]

    def _workload(self, change: informer_store.Change) -> None:
        """Handle a changed Kueue Workload: track the pod quota of elastic jobs, and queue the affected gangs.

        An elastic job has one Workload for each size, and its pods may reference an old one.
        """
        (namespace, name), before, after = change.key, change.before, change.after
        if before and _concerns_pods(before, after):
            self._mark(self._heeded_in(namespace))
        had, has = _elastic_pods(before), _elastic_pods(after)
        if had:
            _discard(self._granted, (namespace, before.owner.uid), (name, had))
        if has:
            self._granted[namespace, after.owner.uid].add((name, has))
        if had != has:
            self._mark(self._named.get((namespace, (after or before).owner.name), ()))

    def _mark_grouped(self) -> None:
        self._mark(sorted({self._identity[key].key for keys in self._grouped.values() for key in keys}))

    def _tier(self, change: informer_store.Change) -> None:
        """Update the object count of a network tier, and queue all PodGroup gangs if a tier appeared or disappeared.

        That can change the meaning of a tier number in a PodGroup.
        """
        before = self.tiers
        self.tiers = before + Counter(filter(None, [change.after])) - Counter(filter(None, [change.before]))
        if self.tiers.keys() != before.keys():
            self._mark_grouped()

    def note_levels(self, spellings: Iterable[str]) -> None:
        """Store the current topology level names, and queue all PodGroup gangs if the names changed."""
        before, self.levels = self.levels, frozenset(spellings)
        if before != self.levels:
            self._mark_grouped()

    def served(self, kind: str) -> None:
        """Reassign pods to gangs after the API server started or stopped serving a PodGroup or owner kind."""
        if any(group.watch.store == kind for group in operators.registry().groups_by_key.values()):
            self._regroup({key for keys in self._grouped.values() for key in keys})
        for each in operators.registry().gangs.values():
            if each.is_provisional and each.watches and each.watches[0].store == kind:
                for gang in list(self._surplus):
                    self.end_surplus(gang)
                every = (entry for members in self._members.values() for entry in members.items())
                self._regroup(
                    [key for key, pod in every if each.owner_name_of_pod(pod) or _has_any(pod, each.grouping_keys)]
                )

    def naming(self, namespace: str, group: str) -> list[pods.Pod]:
        """Return the pods that reference another scheduler's pod group, including pods that are placed individually."""
        return [self._members[self._identity[key].key][key] for key in sorted(self._naming(namespace, group))]

    def members(self, gang: str) -> list[pods.Pod]:
        """Return the existing pods of a gang, sorted by name, without its `surplus`."""
        return [pod for _, pod in sorted(self._members.get(gang, {}).items())]

    def surplus(self, gang: str) -> Collection[pods.Pod]:
        """Return the pods of a gang that are only counted; see `surplus_pods`."""
        return self._surplus[gang].by_name.values() if gang in self._surplus else ()

    def add_surplus(self, gang: str, equal: Sequence[pods.Pod], ahead: int) -> list[pods.Pod]:
        """Make surplus of all but the first `ahead` of a gang's equal pods, and return those, or [] if there is none.

        The newest pod stays a member too, because a gang's age is read from it.
        """
        if len(equal) + len(self.surplus(gang)) <= ahead or any(map(_for_quorum, equal[:1])):
            return []
        surplus, members = self._surplus.setdefault(gang, surplus_pods.Surplus()), self._members[gang]
        for pod in equal:
            surplus.add(pod)
            del members[pod.namespace, pod.name]
        first = surplus.take_first(ahead)
        members.update(((pod.namespace, pod.name), pod) for pod in first)
        if newest := max(equal, key=lambda pod: (pod.created, pod.uid), default=None):
            self._leave_surplus((newest.namespace, newest.name))
        return first

    def end_surplus(self, gang: str) -> None:
        """Make all pods of a gang members again."""
        if surplus := self._surplus.pop(gang, None):
            self._members[gang].update(((pod.namespace, pod.name), pod) for pod in surplus.by_name.values())

    def _surplus_with(self, key: informer_store.Key) -> surplus_pods.Surplus | None:
        surplus = self._surplus.get(self._identity[key].key) if self._surplus and key in self._identity else None
        return surplus if surplus and key[1] in surplus.by_name else None

    def _leave_surplus(self, key: informer_store.Key) -> None:
        if surplus := self._surplus_with(key):
            self._members[self._identity[key].key][key] = surplus.pop(key[1])

    def _update_surplus(self, change: informer_store.Change) -> bool:
        """Return whether a surplus pod has changed in its condition at most. After any other change it is a member."""
        surplus = self._surplus_with(change.key)
        if surplus is None or not _alike(change.before, change.after, "version", "unbound", "gate_message"):
            self._leave_surplus(change.key)
            return False
        surplus.by_name[change.key[1]], gang = change.after, self._identity[change.key].key
        return self.progress.defer(gang, self._members[gang])

    def identities(self) -> list[observed_gangs.Identity]:
        """Return all gangs that have pods, sorted by key."""
        return [identity for _, identity in sorted(self._known.items())]

    def heeded(self) -> list[observed_gangs.Identity]:
        """Return all gangs sorted by key, except standalone pods that need nothing from Muster (most pods in a cluster)."""
        return [identity for _, identity in sorted(self._heeded.items())]

    def mark(self, gang: str) -> None:
        """Queue a gang for reconciliation."""
        self._mark((gang,))

    def defer_until_bound(self, gang: str) -> bool:
        """Defer a gang's reconciliation until its pods are bound or a short timer expires.

        Return False, without deferring, unless binding is all that the gang waits for.
        """
        return self.progress.defers_until_bound(gang, self._members.get(gang, {}))

    def mark_all(self) -> None:
        """Queue every gang that is relevant to Muster for reconciliation."""
        self._mark(list(self._heeded))

    def mark_namespaces(self, namespaces: Collection[str]) -> None:
        self._mark([key for key, identity in self._heeded.items() if identity.namespace in namespaces])

    def announce(self, kind: str) -> None:
        """Notify subscribed gangs of an internal change that no watch reports. `subscriptions` defines the kinds."""
        self._notify(informer_store.Change(kind, ("", ""), None, None))

    def _notify(self, change: informer_store.Change) -> None:
        matched = self.subscriptions.notify(change)
        self._mark(
            sorted(gang for topic, gangs in matched for gang in gangs if not topic.only_unbound or self._waits(gang))
        )

    def unsubscribe_started(self, gang: str) -> None:
        """Remove a gang's subscriptions once it has no pending pods, so that new pods stop triggering its reconciliation."""
        if gang in self.subscriptions and all(pod.phase != "Pending" for pod in self._members[gang].values()):
            self.subscriptions.remove(gang)

    def mark_waiting(self, new_kinds: bool) -> None:
        """Notify subscribers that the published devices changed.

        If the kinds of devices changed too, queue every gang with an unbound pod.
        """
        self._mark(list(filter(self._waits, self._heeded)) if new_kinds else ())
        self.announce(PUBLISHED_DEVICES)

    def _waits(self, gang: str) -> bool:
        return any(not pod.node for pod in self._members.get(gang, {}).values())

    def for_question(self) -> GangIndex:
        """Return a shallow copy to which what-if queries can add hypothetical gangs. It must not be fed watch events."""
        identity, members = dict(self._identity), dict(self._members)
        pending = pending_changes.PendingChanges(self.pending.wake, fleet_changed=self.pending.fleet_changed)
        copied = replace(self, pending=pending, subscriptions=Subscriptions(), _identity=identity, _members=members)
        copied._surplus = dict(self._surplus)
        return copied

    def suppose(self, gang: observed_gangs.Identity, members: Iterable[pods.Pod]) -> None:
        """Set the pods of a hypothetical gang. Call this only on a copy from `for_question`."""
        self._surplus.pop(gang.key, None)
        self._members[gang.key] = {(pod.namespace, pod.name): pod for pod in members}
        self._identity.update(dict.fromkeys(self._members[gang.key], gang))

    def forget_derivation(self, gang: str) -> None:
        self.derived.pop(gang, None)

    def gang_of(self, key: informer_store.Key) -> observed_gangs.Identity | None:
        return self._identity.get(key)

    def single(self, namespace: str, group: str) -> str:
        """Return the name of a pod that is in a Kueue pod group but is placed as a standalone pod, or "" if there is none."""
        return min(self._single.get((namespace, group), ()), default="")

    def sharing(self, namespace: str, group: str) -> list[list[pods.Pod]]:
        """Return a pod group's pods, one list per gang, or [] unless the group spans several gangs.

        `group` is a key from `group_rules.key_of`.
        """
        gangs = self._sharing.get((namespace, group), ())
        several = sorted(gangs) if len(gangs) > 1 else []
        return [[pod for pod in self._members[gang].values() if group_rules.key_of(pod) == group] for gang in several]

    def labelled(self, store: str, namespace: str, value: str) -> list[informer_store.Key]:
        """Return the sorted keys of the objects in a store and namespace whose `WatchedKind.label` has the given value."""
        return sorted(self._labelled.get((store, namespace, value), ()))

    def granted(self, namespace: str, uid: str) -> int:
        """Return the number of pods for which an elastic job has Kueue quota, or 0 if the job is not elastic."""
        return max((count for _, count in self._granted.get((namespace, uid), ())), default=0)

    def users(self, claim: claims.Claim) -> list[informer_store.Key]:
        """Return the keys of the pods that reference a claim or own it."""
        users = {*self._users.get((claim.namespace, claim.name), ())}
        return sorted(users | ({(claim.namespace, claim.owner.name)} if claim.owner.kind == "Pod" else set()))

    def _naming(self, namespace: str, group: str) -> set[informer_store.Key]:
        spellings = group_rules.sigs(group), group_rules.marked(group)
        return {key for each in spellings for key in self._grouped.get((namespace, each), ())}

    def _pod_group(self, change: informer_store.Change) -> None:
        """Queue the gangs affected by another scheduler's PodGroup, and regroup its pods unless only its status changed.

        The coscheduling plugin rewrites the status for each pod.
        """
        if _settings(change.before) != _settings(change.after):
            self._regroup(self._naming(*change.key))
        self._mark(sorted({*self._named.get(change.key, ()), *self._linking.get(change.key, ())}))

    def _heeded_in(self, namespace: str) -> list[str]:
        return [key for key, identity in self._heeded.items() if identity.namespace == namespace]

    def _terminating_gangs_in(self, namespace: str) -> list[str]:
        """Return the gangs in a namespace that have a terminating pod."""
        there = self._heeded_in(namespace)
        return [key for key in there if any(pod.deleting for pod in self._members.get(key, {}).values())]

    def _mark(self, gangs: Iterator[str] | list[str] | tuple[str, ...] | set[str]) -> None:
        for gang in gangs:
            if gang in self._known:
                self.pending.add_gang(gang, self._known[gang])

    def _pod(self, key: informer_store.Key, before: pods.Pod | None, after: pods.Pod | None) -> None:
        """Reindex an added, modified or deleted pod, and queue the gangs that the change affects."""
        old = self._identity.pop(key, None)
        new: observed_gangs.Identity | None
        if after is None:
            new = None
        elif old is not None and (_has_only_progressed(before, after) or _ends_alone(old, before, after)):
            new = old
        else:  # the pod exists, so its controller has given it an index or never will
            new = identities.gang_of(after, self.objects) or identities.standalone(*key)
        same_gang = old == new

        if old is not None and before is not None:  # the entry in `pending.starting` is outdated
            self.pending.drop_starting_pod(old.key, before.uid)
        self._index_group(key, before, after, old, new)
        if old is not None and not same_gang:
            self._remove_member(key, old)
        if old is not None and old.kind == "Pod":
            self._count_single(before, exists=False)
        if new is not None and new.kind == "Pod":
            self._count_single(after, exists=True)
        self._unindex_claims(key, before, after)
        if after is not None and new is not None:
            self._add_member(key, after, new)
            self._queue_or_defer(new, before, after, same_gang)

    def _index_group(
        self,
        key: informer_store.Key,
        before: pods.Pod | None,
        after: pods.Pod | None,
        old: observed_gangs.Identity | None,
        new: observed_gangs.Identity | None,
    ) -> None:
        """Index a changed pod by its pod group, and queue the other gangs whose quorum depends on the pod.

        `old` and `new` are the pod's gangs before and after the change.
        """
        had, has = _for_quorum(before), _for_quorum(after)
        if not (had or has):
            return
        if had:
            _discard(self._grouped, (key[0], had[0]), key)
        if has:
            self._grouped[key[0], has[0]].add(key)
        if old != new or had != has:
            self._count_sharing(before, old, -1)
            self._count_sharing(after, new, +1)
            for group in {each[0].partition("/")[2] for each in (had, has) if each}:
                self._mark(sorted(self._linking.get((key[0], group), ())))

    def _remove_member(self, key: informer_store.Key, gang: observed_gangs.Identity) -> None:
        self._members[gang.key].pop(key, None)
        if not self._members[gang.key]:
            self.end_surplus(gang.key)
        if gang.key in self._heeded:
            self.pending.add_gang(gang.key, gang)
        self._forget_empty(gang)

    def _unindex_claims(self, key: informer_store.Key, before: pods.Pod | None, after: pods.Pod | None) -> None:
        """Remove a changed pod from the users of its claims, and queue the other users' gangs if the change affects them."""
        for ref in before.claims if before else ():
            _discard(self._users, (key[0], ref.claim), key)
        if (
            before is None
            or after is None
            or (before.is_finished_or_abandoned, before.annotations)
            != (after.is_finished_or_abandoned, after.annotations)
        ):
            self._beside(key[0], after or before)

    def _add_member(self, key: informer_store.Key, pod: pods.Pod, gang: observed_gangs.Identity) -> None:
        self._identity[key] = gang
        self._known[gang.key] = gang
        self._named[gang.namespace, gang.owner].add(gang.key)
        for link in _links(gang):
            self._linking[link].add(gang.key)
        self._members.setdefault(gang.key, {})[key] = pod
        for ref in pod.claims:
            if ref.claim:
                self._users[key[0], ref.claim].add(key)

    def _queue_or_defer(
        self, gang: observed_gangs.Identity, before: pods.Pod | None, after: pods.Pod, same_gang: bool
    ) -> None:
        """Queue the gang of an added or modified pod for reconciliation, unless the change is irrelevant or can wait."""
        if gang.kind == "Pod" and _is_bystander(after) and (before is None or (same_gang and _is_bystander(before))):
            return
        self._heeded[gang.key] = gang
        if before is None:
            arrives = True
        elif not same_gang:
            arrives = False
        elif _is_routine_update(before, after) or self._is_deferred(gang.key, before, after):
            self.pending.add_starting(gang.key, after)
            return
        else:
            arrives = _got_claims(before, after)
        if not (arrives and self._is_forming(gang.key, after)):
            self._mark_now(gang)

    def _mark_now(self, gang: observed_gangs.Identity) -> None:
        self.pending.add_gang(gang.key, gang)
        self.progress.cancel(gang.key)

    def _is_forming(self, gang: str, pod: pods.Pod) -> bool:
        return self.progress.defers_arrival(gang, pod, self._members[gang], self.derived.get(gang))

    def _is_deferred(self, gang: str, before: pods.Pod, after: pods.Pod) -> bool:
        only_placed = _alike(before, after, *pods.STATUS, *pods.PLACEMENT)
        return only_placed and self.progress.defers_pod(gang, before, after, self._members[gang])

    def _count_sharing(self, pod: pods.Pod | None, gang: observed_gangs.Identity | None, change: int) -> None:
        """Adjust a gang's pod count within a pod group, and queue the group's other gangs, which share its minimum."""
        if pod is None or gang is None or gang.kind == "Pod" or not (name := group_rules.key_of(pod)):
            return
        group = pod.namespace, name
        gangs = self._sharing.setdefault(group, Counter())
        gangs[gang.key] += change
        if gangs[gang.key] <= 0:
            del gangs[gang.key]
        if not gangs:
            del self._sharing[group]
        self._mark([other for other in gangs if other != gang.key])

    def _count_single(self, pod: pods.Pod | None, exists: bool) -> None:
        """Add or remove a standalone pod in the indexes of its Job and its Kueue pod group.

        The gang of the group's other pods depends on whether such a pod exists, so it is queued when that may have
        changed.
        """
        if pod is not None and pod.owner.kind in operators.registry().workloads:
            job, key = (pod.namespace, pod.owner.name), (pod.namespace, pod.name)
            if exists:
                self._standalone[job].add(key)
            else:
                _discard(self._standalone, job, key)
        name = identities.kueue_group_of(pod) if pod is not None else ""
        if pod is None or not name:
            return
        group = pod.namespace, name
        if exists:
            self._single[group].add(pod.name)
        else:
            _discard(self._single, group, pod.name)
        if group not in self._single or len(self._single[group]) == 1:
            self._mark(self._named.get(group, ()))

    def _relabel(self, watch: watched_kinds.WatchedKind[Any], change: informer_store.Change) -> None:
        """Index an object by the label that names its owner, and queue that owner's gangs."""
        had, has = (
            (change.key[0], gang_specs.labels(item or {}).get(watch.label, ""))
            for item in (change.before, change.after)
        )
        _discard(self._labelled, (watch.store, *had), change.key)
        if change.after is not None:
            self._labelled[watch.store, *has].add(change.key)
        self._mark(self._named.get(has if change.after is not None else had, ()))

    def _regroup(self, keys: Collection[informer_store.Key]) -> None:
        """Recompute which gang each of the given pods belongs to, and queue those gangs."""
        for key in sorted(keys):
            pod = self._members[self._identity[key].key][key]
            self._pod(key, pod, pod)
            self._mark((self._identity[key].key,))

    def _of_template(self, namespace: str, template: str) -> set[str]:
        """Return the gangs with a pod that uses the given ResourceClaimTemplate."""
        return {
            key
            for key in self._heeded_in(namespace)
            for pod in self._members[key].values()
            for ref in pod.claims
            if ref.template == template
        }

    def _beside(self, namespace: str, pod: pods.Pod | None) -> None:
        """Queue the gangs of all pods that share a ResourceClaim with `pod`."""
        common = [ref.claim for ref in pod.claims if pod.group or not ref.template] if pod else []
        for claim in filter(None, common):
            for user in self._users.get((namespace, claim), ()):
                identity = self._identity.get(user)
                if identity is not None:
                    self.pending.add_gang(identity.key, identity)

    def _forget_empty(self, gang: observed_gangs.Identity) -> None:
        if not self._members.get(gang.key):
            self._members.pop(gang.key, None)
            self._known.pop(gang.key, None)
            self._heeded.pop(gang.key, None)
            self.subscriptions.remove(gang.key)
            self.pending.drop_starting_gang(gang.key)
            self.derived.pop(gang.key, None)
            self.progress.cancel(gang.key)
            _discard(self._named, (gang.namespace, gang.owner), gang.key)
            for group in _links(gang):
                _discard(self._linking, group, gang.key)

    def _claim(self, change: informer_store.Change) -> None:
        """Queue the gangs whose pods use a changed claim, unless the event can be deferred.

        A new, unallocated claim only affects its owning pod once that pod references it.
        """
        key, claim = change.key, change.after or change.before
        owners = () if change.before is None and claim.rows is None else ((key[0], claim.owner.name),)
        for user in (*self._users.get(key, ()), *owners):
            if (gang := self._identity.get(user)) is None:
                continue
            self._leave_surplus(user)
            members = self._members[gang.key]
            if change.before is None and claim.rows is None and self._is_forming(gang.key, members[user]):
                continue
            if not self.progress.defers_claim(gang.key, change, members[user], members):
                self._mark_now(gang)


def _is_bystander(pod: pods.Pod | None) -> bool:
    """Return whether a pod needs nothing from Muster: no claims, extended resources, gates or Muster annotations."""
    if pod is None or pod.claims or pod.extended or pod.gates:
        return False
    return not any(key.startswith(names.PREFIX) for key in pod.annotations)


def _has_only_progressed(before: pods.Pod | None, after: pods.Pod) -> bool:
    """Return whether an unfinished pod changed only in status, claims or node, so that its gang stays the same."""
    return before is not after and not after.finished and _alike(before, after, *pods.STATUS, "claims", "node")


def _ends_alone(gang: observed_gangs.Identity, before: pods.Pod | None, after: pods.Pod) -> bool:
    """Return whether a standalone pod is terminating. It joins no gang, although the Job that made it so may be gone."""
    return gang.kind == identities.STANDALONE and after.deleting and before is not None and before.uid == after.uid


def _settings(item: JsonObject | None) -> object:
    """Return what users write on an object, as opposed to its status."""
    return item and (item.get("spec"), gang_specs.annotations(item), gang_specs.labels(item))


def _is_routine_update(before: pods.Pod, after: pods.Pod) -> bool:
    """Return whether only a pod's resourceVersion or gate message changed, or the startup progress of a running pod.

    Progress does matter for a pod with a preemption cooldown, which begins when the pod starts.
    """
    runs = bool(after.node) and not (after.finished or after.deleting)
    cools = any(key in after.labels or key in after.annotations for key in operators.registry().cooldown_keys)
    if runs and not cools:
        return _alike(before, after, "version", *pods.PROGRESS)
    return _alike(before, after, "version", "gate_message")


def _got_claims(before: pods.Pod, after: pods.Pod) -> bool:
    """Return whether the only change to a pod is that the claim controller filled in the names of its claims."""
    return not all(ref.claim for ref in before.claims) and _alike(before, after, "version", "claims")


def _has_any(pod: pods.Pod, labels: Iterable[str]) -> bool:
    return any(label in pod.labels for label in labels)


def _links(gang: observed_gangs.Identity) -> list[informer_store.Key]:
    """Return the keys of the linked pod groups that together form a gang."""
    return [(gang.namespace, name) for name in operators.of(gang).linked_pod_group_names(gang)]


def _policy(pool: Any) -> Any:
    """Return an InferencePool's selector and warm-replicas annotation, or None if the pool does not exist."""
    return pool and (
        (pool.get("spec") or {}).get("selector"),
        (pool["metadata"].get("annotations") or {}).get(names.WARM),
    )


def _discard[Key, Entry](index: dict[Key, set[Entry]], key: Key, entry: Entry) -> None:
    """Remove `entry` from the set `index[key]`, and delete the key if the set becomes empty."""
    users = index.get(key, set())
    users.discard(entry)
    if not users:
        index.pop(key, None)


def _alike(before: Any, after: Any, *but: str) -> bool:
    """Return whether two dataclass instances are equal except for the fields in `but`. False if either is None."""
    if before is None or after is None:
        return False
    kind: type = type(before)
    rest = _fields_but(kind, but)
    return bool(rest(before) == rest(after))


@cache
def _fields_but(kind: type, but: tuple[str, ...]) -> Callable[[Any], Any]:
    return operator.attrgetter(*(each.name for each in fields(kind) if each.compare and each.name not in but))


def _for_quorum(pod: pods.Pod | None) -> tuple[str, bool, bool] | None:
    """Return (group key, is finished, is placed), which is all that a group's quorum needs from a pod. None if ungrouped."""
    if pod is None:
        return None
    group = group_rules.key_of(pod) or group_rules.marked(group_labels.written_name(pod.labels, pod.annotations))
    return (group, pod.finished, bool(pod.place)) if group else None


def _elastic_pods(workload: kueue.Workload | None) -> int:
    """Return the pod count of an elastic Workload with reserved quota, or 0 for any other Workload.

    Kueue ungates these pods before its admission checks complete.
    """
    if workload is None or workload.annotations.get(well_known.KUEUE_ELASTIC) != "true":
        return 0
    return sum(podset.count for podset in workload.podsets) if workload.reserved else 0


def _concerns_pods(before: kueue.Workload, after: kueue.Workload | None) -> bool:
    """Return whether a Workload change affects its pods: it changed priority, lost its quota or ended."""
    if after is None:
        return before.admitted and "Finished" not in before.true
    lost = before.admitted and after.without_quota and not before.without_quota
    return before.priority != after.priority or lost or (after.ended and not before.ended)
