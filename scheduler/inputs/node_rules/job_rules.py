"""Enforces per-Job affinity and spread terms (``matchLabelKeys``) when several Jobs form a single role.

`roles` gives each Job its own role where possible. Otherwise each Job becomes a segment, and limits on pods per domain
keep the Jobs apart. A term that neither can express is rejected, because kube-scheduler would bind only some pods of
the plan.
"""

import itertools
import math
from collections.abc import Sequence
from dataclasses import dataclass, replace

from scheduler.core.model import gangs, names
from scheduler.inputs.cluster import caches, fleet
from scheduler.inputs.node_rules import assigned_domains, framework, inter_pod_affinity, member_affinity
from scheduler.inputs.objects import pod_spreading, pods
from scheduler.inputs.workloads import observed_gangs, roles

LIMITS = (
    f"more than {roles.MOST_RUNS} Jobs, {names.SPREAD_LEVEL}, a topology of Kueue or segments across Jobs; remove "
    "that, or write a replicated job for each Job"
)


class _Unplanned(Exception):
    """A per-Job term cannot be expressed as a constraint on the whole role. The message names the term."""


class JobRules(framework.NodeRule):
    """Converts per-Job affinity terms into groups of pods that share a domain (segments) and limits on pods per domain."""

    def constrain(self, seen: observed_gangs.ObservedGang, context: framework.Context) -> observed_gangs.ObservedGang:
        """Add role constraints that enforce each Job's pod affinity and spread terms.

        If that fails and the gang has not started, set `problem`.

        Templates are skipped, because only real pods have the labels that distinguish the Jobs.
        """
        gang = seen.gang
        if gang is None or not seen.of_jobs or seen.missing or context.templates:
            return seen
        by_role, planned = member_affinity.pods_by_role(seen), []
        for role in gang.roles:
            jobs = roles.runs(by_role[role.name]) if role.name in seen.of_jobs else []
            if len(jobs) < 2:
                planned.append(role)
                continue
            others = [[job[0] for job in roles.runs(members)] for name, members in by_role.items() if name != role.name]
            try:
                planned.append(_Jobs(gang, jobs, others, context.cache, context.compiled).ruled(role))
            except _Unplanned as rule:
                if not any(member.pod.place for member in seen.members):
                    where = f"{seen.identity.where}, role {role.name}"
                    return replace(
                        seen, problem=f"{where}: matchLabelKeys: {rule} can't be planned in a role with {LIMITS}"
                    )
                planned.append(role)
        return replace(seen, gang=replace(gang, roles=tuple(planned)))


@dataclass(frozen=True, slots=True, eq=False)
class _Jobs:
    """One role's pods, grouped by Job. The Jobs share a template, so comparing the first two finds the per-Job terms.

    Attributes
    ----------
    others : sequence of sequence of Pod
        For each other role, one pod of each of its Jobs.
    """

    gang: gangs.Gang
    jobs: Sequence[Sequence[pods.Pod]]
    others: Sequence[Sequence[pods.Pod]]
    cache: caches.ClusterCache
    compiled: fleet.Compiled

    def ruled(self, role: gangs.Role) -> gangs.Role:
        """Return the role with co-location and per-domain pod limits that enforce each Job's affinity and spread terms.

        Raise `_Unplanned` if a term cannot be expressed that way.
        """
        (first, *_), (second, *_), *_ = self.jobs
        for term in sorted((term for term in first.affinity if term not in second.affinity), key=lambda t: t.apart):
            role = self._apart(role, term) if term.apart else self._together(role, term)
        for term in (term for term in first.spread if term not in second.spread):
            self._check_spread(role, term)
        return role

    def _together(self, role: gangs.Role, term: pod_spreading.AffinityTerm) -> gangs.Role:
        """Enforce a Job's affinity to its own pods by keeping each Job in one domain, unless that is already implied."""
        meant = [self._selects(term, job[0]) for job in self.jobs]
        beyond = any(meant[1:]) or any(self._selects(term, pod) for pod in itertools.chain(*self.others))
        if not (beyond or (meant[0] and self._most > 1)) or self._share(term.topology, self.gang.constraint.required):
            return role
        if beyond:
            raise _Unplanned("a podAffinity to the pods of other Jobs")
        if self._share(term.topology, role.constraint.required):
            return role
        if self._level(term.topology) is None:
            raise _Unplanned(f"a podAffinity over {term.topology}, which is not a topology level (--level-labels),")
        if any(len(job) != self._most for job in self.jobs):
            raise _Unplanned("a podAffinity of Jobs with different numbers of pods")
        return replace(role, segment=self._with_segment(role, self._name(term.topology)))

    def _apart(self, role: gangs.Role, term: pod_spreading.AffinityTerm) -> gangs.Role:
        """Enforce anti-affinity between Jobs by limiting the role's pods per domain.

        The limit is a whole Job if segments keep it in one such domain, and otherwise one pod. Pods with anti-affinity
        to their own Job already have that limit.
        """
        if any(len({self._selects(term, pod) for pod in other}) > 1 for other in self.others):
            raise _Unplanned("a podAntiAffinity to some Jobs of another role")
        if self._selects(term, self.jobs[0][0]) or not any(self._selects(term, job[0]) for job in self.jobs):
            return role
        if self._level(term.topology) is None:
            raise _Unplanned(f"a podAntiAffinity over {term.topology}, which is not a topology level (--level-labels),")
        near = (each for each in role.nested_segments if self._share(term.topology, each.level))
        size = math.gcd(max((each.size for each in near), default=1), *map(len, self.jobs))
        return member_affinity.with_caps(role, {self._name(term.topology): size})

    def _check_spread(self, role: gangs.Role, term: pod_spreading.AffinityTerm) -> None:
        """Raise `_Unplanned` for a per-Job topology spread, unless no domain can get more than `maxSkew` of a Job's pods."""
        rules = (rule for rule in self.jobs[0][0].shared_rules if rule.level == term.topology and not rule.soft)
        skew = min((rule.skew for rule in rules if rule.skew), default=1)
        caps = [*role.request.caps, *([(role.spread.level, role.spread.max_pods)] if role.spread else [])]
        level = self._level(term.topology)
        most = [count for name, count in caps if level is not None and 0 <= self._index(name) <= level]
        if min((self._most, *most)) > skew:
            raise _Unplanned(f"a topology spread of each Job over {term.topology}")

    def _with_segment(self, role: gangs.Role, level: str) -> gangs.Segment | None:
        """Return the role's nested groups of co-located pods (segments), plus a layer that keeps each Job in one
        `level` domain.

        If two segment sizes do not divide each other, the coarser level gets their least common multiple.
        """
        asked = [(level, self._most), *((each.level, each.size) for each in role.nested_segments)]
        if any(self._index(name) < 0 for name, _ in asked):
            return role.segment  # The engine rejects the gang for the unknown level.
        layers: dict[str, int] = {}
        size = 1
        for name, count in sorted(asked, key=lambda layer: -self._index(layer[0])):
            if size % count:
                layers[name] = size = math.lcm(size, count)
        return gangs.build_nested_segment(reversed(layers.items()))

    @property
    def _most(self) -> int:
        return max(map(len, self.jobs))

    def _share(self, label: str, level: str) -> bool:
        """Return whether all nodes in any one domain of `level` have the same value of `label`."""
        own = self._level(label)
        return bool(level) and own is not None and self._index(level) >= own

    def _selects(self, term: pod_spreading.AffinityTerm, pod: pods.Pod) -> bool:
        return inter_pod_affinity.selected(term, pod, self.cache)

    def _name(self, label: str) -> str:
        return assigned_domains.level_of(label, self.compiled.spellings)

    def _level(self, label: str) -> int | None:
        """Return the depth of the topology level that a node label defines, or None if it defines none."""
        is_level = assigned_domains.is_level(label, self.compiled.topology, self.compiled.spellings)
        return self._index(self._name(label)) if is_level else None

    def _index(self, level: str) -> int:
        """Return the depth of a topology level, or -1 if the cluster lacks it."""
        index = self.compiled.topology.tree.level_index(level)
        return -1 if index is None else index
