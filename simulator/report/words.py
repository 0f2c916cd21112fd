"""What each reason for waiting means, in one sentence that a user can act on."""

from scheduler.core.model import reasons

MEANING = {
    reasons.Reason.TOO_LARGE: "the gang requests more than the whole fleet has, so it can never start",
    reasons.Reason.POD_TOO_LARGE: "a pod requests more than any machine of the fleet has, so it can never start",
    reasons.Reason.NO_SUCH_DEVICE: "no machine of the fleet has the requested device",
    reasons.Reason.NO_SUCH_LEVEL: "the fleet has no topology level with the required name",
    reasons.Reason.NO_SUCH_NODE: "no machine with the devices has the labels that the pods select",
    reasons.Reason.TAINTS: "every suitable machine has a taint that the pods do not tolerate",
    reasons.Reason.CLOSED: "every suitable machine is excluded for this gang",
    reasons.Reason.GPUS: "too few free GPUs of an accepted kind",
    reasons.Reason.SHAPE: "enough free GPUs, but not enough of them together on one node",
    reasons.Reason.CPU: "the free GPUs are on nodes whose CPU is used up",
    reasons.Reason.MEMORY: "the free GPUs are on nodes whose memory is used up",
    reasons.Reason.NICS: "too few free NICs beside the GPUs",
    reasons.Reason.ACCELERATORS: "too few free accelerators of the requested kind",
    reasons.Reason.PODS: "the free GPUs are on nodes that can hold no more pods",
    reasons.Reason.RESOURCE: "the free GPUs are on nodes where another resource is used up",
    reasons.Reason.PARTITION: "no GPU has capacity left for a partition of this profile",
    reasons.Reason.DOMAIN: "no single domain of the required level has capacity for all pods",
    reasons.Reason.SEGMENT: "a group of ranks that must share a domain finds none",
    reasons.Reason.SPREAD: "the limit of pods per domain leaves too little capacity",
    reasons.Reason.QUOTA: "the tenant has used up its share and may not borrow",
    reasons.Reason.QUEUED: "an earlier job goes first and this one may not overtake it",
    reasons.Reason.SEARCH_LIMIT: "the search stopped at its limit without finding a placement or ruling one out",
    reasons.Reason.SLOW: "it would be much slower on the free GPUs, so it waits for a better placement until its deadline",
}


def meaning(reason: reasons.Reason) -> str:
    """Return the sentence."""
    return MEANING[reason]


def by_name(name: str) -> str:
    """Return the sentence for a reason's value, as logs spell it."""
    return meaning(reasons.Reason(name))
