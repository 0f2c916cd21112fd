"""Keeps a gang from spanning several nodes if one of them has no working IMEX daemon: its driver would refuse that."""

from dataclasses import replace

from scheduler.core.model import causes, gangs, levels, node_constraints, nodes, requests
from scheduler.core.snapshot import node_masks
from scheduler.inputs.node_rules import framework
from scheduler.inputs.workloads import observed_gangs


class Imex(framework.NodeRule):
    """A gang with whole GPUs is either wholly on such a node, or not at all. Pods that have started are left alone."""

    def constrain(self, seen: observed_gangs.ObservedGang, context: framework.Context) -> observed_gangs.ObservedGang:
        gang, fleet = seen.gang, context.compiled.topology
        isolated = sorted(filter(None, node_masks.topology_key_values_by_node(fleet, levels.IMEX_REACH).values))
        if gang is None or not isolated or not any(map(_may_get_whole_gpus, gang.roles)):
            return seen
        places = [member.pod.place for member in seen.members if not member.pod.is_finished_or_abandoned]
        has_stages = bool(gang.parents) or any(role.followers for role in gang.roles)
        if (gang.size == 1 and not has_stages) or (len(places) == gang.size and all(places)):
            return seen
        used = set(filter(None, places))
        # A rule between pods rules out moves and waits for better links, so only gangs that can gain from it get one.
        largest = max(int(fleet.gpus[fleet.row[node]]) for node in isolated)
        least = sum(
            role.count * role.request.gpus for role in gangs.truncate_to_first_pods(gang, gang.min_pods_to_start).roles
        )
        if least <= largest and len(used) <= 1 and not has_stages:
            return replace(
                seen, gang=framework.on_one_value(gang, {role.name for role in gang.roles}, levels.IMEX_REACH)
            )
        excluded = node_constraints.build_excluded_nodes_requirement(
            isolated, nodes.WITHOUT_IMEX, causes.Source.HOST_PROGRAMS
        )
        return replace(seen, gang=gangs.map_node_constraints(gang, lambda own: framework.requiring(own, (excluded,))))


def _may_get_whole_gpus(role: gangs.Role) -> bool:
    return any(option.kind is requests.RequestKind.WHOLE for option in (role.request, *role.request.alternatives))
