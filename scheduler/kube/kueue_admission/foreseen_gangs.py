"""The rules between the pods of a gang that has only templates so far, read from pods that stand in for the real ones."""

from collections.abc import Mapping
from dataclasses import replace

from scheduler.kube.cluster import fleet, world
from scheduler.kube.cluster.node_choice import (
    allocated_claims,
    label_rules,
    member_affinity,
    shared_volumes,
    spread_counts,
)
from scheduler.kube.gangs import assigned_domains, observed_gangs
from scheduler.kube.objects import pods


def ruled(
    seen: observed_gangs.ObservedGang, templates: Mapping[str, pods.Pod], known: world.World, compiled: fleet.Compiled
) -> observed_gangs.ObservedGang:
    """Return a gang with the rules that `GangView.see` will give it, or with its problem; `templates` are by role.

    Disks and free storage are not summed: the claims of its pods do not exist yet.
    """
    assert seen.gang is not None
    alike = {role: _stand_in(pod) for role, pod in templates.items()}
    members = tuple(
        observed_gangs.Member(rank, role.name, index, replace(alike[role.name], name=f"{role.name}/{index}"))
        for rank, role, index in seen.gang.ranks()
        if role.name in alike
    )
    coming = shared_volumes.confined(replace(seen, members=members), known, compiled)
    coming = allocated_claims.confined(coming, known, compiled)
    coming = spread_counts.evened(coming, known, compiled)
    coming = label_rules.added(coming, known, compiled, templates)
    coming = assigned_domains.confined(coming, compiled.topology, compiled.spellings)
    coming = spread_counts.counted(coming, known, compiled)
    coming = member_affinity.separated(coming, known, compiled)
    coming = member_affinity.gathered(coming, known, compiled, templates)
    gang = coming.gang
    if gang is not None and gang.roles_apart != seen.gang.roles_apart:  # those of the owner are in no template
        gang = replace(gang, roles_apart=tuple(sorted({*seen.gang.roles_apart, *gang.roles_apart})))
    return replace(coming, gang=gang, members=seen.members)


def _stand_in(template: pods.Pod) -> pods.Pod:
    """Return a template without the rules that may select fewer pods once controllers have added their labels."""
    if template.has_label_keys:
        return replace(template, affinity=(), spread=())
    sure = (term for term in template.affinity if not any(label.holds(None) for label in term.pods.labels))
    return replace(template, affinity=tuple(sure))
