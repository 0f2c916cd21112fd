"""The columns of the table `effects.Eviction`: everything that follows from a reason for eviction."""

from dataclasses import KW_ONLY, dataclass
from typing import Literal

type EventReason = Literal["GangEvicted", "GangNotBound", "GangShrunk", "PodsReplaced"]


@dataclass(frozen=True, slots=True)
class EvictionRule:
    """How an eviction is carried out and reported. The defaults suit both a whole gang and single pods.

    Attributes
    ----------
    why : str
        A clause about the gang, such as "one of its nodes failed", for Events and for the gang's history.
    because : str
        Replaces `why` in Events, where it follows the word "because". "{tenant}" stands for the tenant of the gang, and
        "{other}" for the tenant that gets its capacity.
    gang_event, gang_message : str
        The reason and the message of the Event when the whole gang is evicted. `eviction_messages.PLACEHOLDERS` lists
        what a message may contain in braces.
    pods_event, pods_message : str
        The same when only some pods are evicted.
    pod_condition : str
        The message in the conditions of those pods.
    status : str
        If set, the message also goes to the GangPlacement's status, with this reason.
    in_metric : bool
        Whether the series of `muster_evictions_total` exists before the first eviction. Only whole gangs are counted.
    waits_for_budget : bool
        Whether the eviction waits while a PodDisruptionBudget protects the first pod. Otherwise the pods are deleted.
    uses_budget : bool
        Whether single pods count against their budgets from the decision on. The pods of a whole gang always do.
        Only pods that count are in `Context.victims`.
    requeues : bool
        Whether a job may start again after its whole gang was evicted. If not, it fails; see `holds.stopped_jobs`.
    caps_grace : bool
        Whether the eviction enforces an administrator's setting, so that the pods get at most `--max-grace-s`.
    chosen : bool
        Whether the victim is selected among several candidates, by least cost.
    preempts : bool
        Whether this is a preemption, which is cancelled if no pod can be deleted and nobody needs the nodes any more.
    for_capacity : bool
        Whether others wait for the capacity. No further gang is preempted while such pods are slow to terminate.
    with_companions : bool
        Whether a gang's pods without devices, such as its launcher, are evicted with it.
    untracked : bool
        Whether the pods belong to no tracked gang. Their controllers get the Event, whose message may contain only
        `{names}` and `{why}`.
    spares_bound : bool
        With `untracked`, whether only pending pods are evicted, and one that has been bound meanwhile stays.
    by_force : bool
        Whether the pods are deleted without waiting for their kubelet. Their gang may have ended.
    """

    why: str
    _: KW_ONLY
    because: str = ""
    gang_event: EventReason = "GangEvicted"
    gang_message: str = "{workload} is being evicted{for_whom}, because {why}. {outlook}."
    pods_event: EventReason = "PodsReplaced"
    pods_message: str = "{workload} is losing {pods}{for_whom}, because {why}."
    pod_condition: str = "Muster is evicting this pod, and keeps the rest of its gang running"
    status: str = ""
    in_metric: bool = True
    waits_for_budget: bool = False
    uses_budget: bool = True
    requeues: bool = True
    caps_grace: bool = False
    chosen: bool = False
    preempts: bool = False
    for_capacity: bool = False
    with_companions: bool = True
    untracked: bool = False
    spares_bound: bool = True
    by_force: bool = False
