"""The limits on preemption and moves that outlive a single gang, such as PodDisruptionBudgets."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from scheduler.core.gang.parts import run_limits
from scheduler.core.model import gangs, requests
from scheduler.core.model.node_constraints import NodeConstraints


@dataclass(frozen=True, slots=True)
class Competitor:
    """Identical pending pods without Muster's gate, which kube-scheduler binds once a plugin's devices are free.

    `workload` names the owner of one of them, for messages. Only pods of managed namespaces have `gang` and `tenant`.
    """

    workload: str
    request: requests.PodRequest
    count: int
    priority: int = 0
    gang: str = ""
    tenant: str = ""


@dataclass(slots=True, eq=False)
class DisruptionLimits:
    """What disruption budgets allow, and which workloads may not preempt.

    Attributes
    ----------
    allowed : dict of str to int
        The number of disruptions that each PodDisruptionBudget allows.
    overran : dict of str to None
        The latest workloads that were preempted past their soft time limit and have not finished since.
    paused : dict of str to str
        The latest workloads that were evicted as idle and may not preempt, each with the gang that got its GPUs.
    movable : dict of service to dict of gang name to NodeConstraints
        The services that can spare a replica for a move; see `events.ServiceChecked`.
    vacated : dict of service to tuple of str
        The nodes that a service's replicas avoid until it has recovered from a move.
    competitors : tuple of Competitor
        Nobody is evicted for devices that these would take.
    """

    allowed: dict[str, int] = field(default_factory=dict)
    overran: dict[str, None] = field(default_factory=dict)
    paused: dict[str, str] = field(default_factory=dict)
    movable: dict[gangs.ServiceName, Mapping[str, NodeConstraints]] = field(default_factory=dict)
    vacated: dict[gangs.ServiceName, tuple[str, ...]] = field(default_factory=dict)
    competitors: tuple[Competitor, ...] = ()

    def copy(self) -> DisruptionLimits:
        return DisruptionLimits(
            dict(self.allowed),
            dict(self.overran),
            dict(self.paused),
            dict(self.movable),
            dict(self.vacated),
            self.competitors,
        )

    def set_movable_replicas(
        self,
        service: gangs.ServiceName,
        replicas: Sequence[tuple[str, NodeConstraints]],
        nodes_to_avoid: tuple[str, ...] = (),
    ) -> None:
        """Replace the replicas of a service that may be moved, and the nodes that its replicas avoid after a move."""
        self.movable.pop(service, None)
        self.vacated.pop(service, None)
        if replicas:
            self.movable[service] = dict(replicas)
        if nodes_to_avoid:
            self.vacated[service] = nodes_to_avoid

    def set_competing_pods(self, competitors: tuple[Competitor, ...]) -> None:
        self.competitors = competitors

    def set_allowed_disruptions(self, budget: str, pods: int) -> None:
        self.allowed[budget] = pods

    def record_soft_limit_overrun(self, gang: gangs.Gang) -> None:
        """Remember that a gang's workload was preempted past its soft time limit, dropping the oldest entry if full."""
        self.overran[run_limits.stable_workload_key(gang)] = None
        if len(self.overran) > run_limits.MAX_REMEMBERED_WORKLOADS:
            del self.overran[next(iter(self.overran))]

    def set_or_lift_ban_on_preempting(self, workload: str, preemptor: str) -> bool:
        """Forbid a workload to preempt, because it was evicted as idle for `preemptor`. With "", allow it again.

        Returns whether a ban was lifted.
        """
        if not preemptor:
            return self.paused.pop(workload, None) is not None
        self.paused[workload] = preemptor
        if len(self.paused) > run_limits.MAX_REMEMBERED_WORKLOADS:
            del self.paused[next(iter(self.paused))]
        return False

    def forget_soft_limit_overrun(self, gang: gangs.Gang) -> None:
        self.overran.pop(run_limits.stable_workload_key(gang), None)
