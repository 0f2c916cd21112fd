"""Keeps gangs with several GPUs off the GPUs that stay in MIG mode."""

from dataclasses import replace

from scheduler.core.snapshot import demands
from scheduler.inputs.node_rules import framework
from scheduler.inputs.workloads import observed_gangs


class MigMode(framework.NodeRule):
    """Applies `mig_modes` to a gang. A pod's own request does not show that it works with other pods."""

    def constrain(self, seen: observed_gangs.ObservedGang, context: framework.Context) -> observed_gangs.ObservedGang:
        gang = seen.gang and demands.keep_multi_gpu_gang_off_mig(context.compiled.topology, seen.gang)
        return seen if gang is seen.gang else replace(seen, gang=gang)
