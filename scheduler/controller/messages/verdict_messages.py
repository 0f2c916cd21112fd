"""Message templates for the causes and remedies of a `Verdict`."""

from collections.abc import Sequence

from scheduler.controller.messages import risk_messages, wording
from scheduler.core.model import devices, names
from scheduler.core.model.causes import Cause
from scheduler.core.model.reasons import format_count, summarize_names

NAMED = 2
"""The maximum number of tenants or workloads listed in a message."""

COMPLETE = frozenset({"OverLimit", "SharedLimit", "NotLentBy"})
"""The causes that include what the gang lacks."""

FOR_ADMINISTRATORS = frozenset({"RaiseLimit", "RaiseQuota", "Lend", "EnablePreemption"})


def remedies(alternatives: Sequence[Cause], found: Sequence[Cause] = ()) -> str:
    """Format what the gang's user can do, and then what an administrator can, given the other causes `found`."""
    own = [wording.describe([each]) for each in alternatives if each.reason not in FOR_ADMINISTRATORS]
    theirs = " or ".join(wording.describe([each]) for each in alternatives if each.reason in FOR_ADMINISTRATORS)
    if Cause("QuotaAndCapacity") in found:  # More quota would not start the gang.
        theirs = ""
    return ", or ".join([*own, f"have an administrator {theirs}"] if theirs else own)


def _number(milli: int) -> str:
    return f"{milli / devices.WHOLE_GPU_MILLI:g}"


def _gpus(milli: int, model: str = "") -> str:
    return f"{_number(milli)} {model and f'{model} '}GPU{'s' * (milli != devices.WHOLE_GPU_MILLI)}"


def _tenants(names: Sequence[str]) -> str:
    return wording.tenants(names, NAMED)


def _lend(tenants: Sequence[str]) -> str:
    has_hidden = any(isinstance(each, wording.Hidden) for each in tenants)
    return f"raise the lendingLimit of {_tenants(tenants) if has_hidden else summarize_names(tenants, NAMED)}"


def _do_not_lend(names: Sequence[str]) -> str:
    return f"{_tenants(names)} {'do' if names[1:] else 'does'} not lend"


def _over_limit(tenant: str, child: str, model: str, used: int, most: int, need: int) -> str:
    who = f"tenant {tenant}, to which {child} belongs," if child else f"tenant {tenant}"
    uses = f"is already using {_number(used)} of" if used else "may use"
    return f"it needs {_gpus(need, model)}, and {who} {uses} at most {_gpus(most, model)}"


def _not_lent(tenants: Sequence[str], model: str, need: int, left: int, ever: bool) -> str:
    gets = f"can get only {_number(left)}" if left else "can get none"
    when = " even in an empty cluster" * ever
    return (
        f"it needs {_gpus(need, model)} and {gets}{when}, "
        f"because {_do_not_lend(tenants)} {'their' if tenants[1:] else 'its'} unused quota"
    )


def _must_borrow(tenant: str, used: int, nominal: int, need: int, gangs: Sequence[str]) -> str:
    if not used:
        return (
            f"the workload has to borrow GPUs, because it needs {_gpus(need)} and the quota of tenant {tenant} is "
            f"{_number(nominal)}"
        )
    holders = f" (for {summarize_names(gangs, NAMED)})" if gangs else ""
    needs = f"it needs {_number(need)}, while " if used < nominal else ""
    return (
        f"the workload has to borrow GPUs, because {needs}tenant {tenant} has a quota of {_gpus(nominal)} and is "
        f"already using {_number(used)}{holders}"
    )


def _blocked_by_requests(tenants: Sequence[str], resources: Sequence[str], is_charged: bool) -> str:
    what = " and ".join("CPU" if each == "cpu" else each for each in resources)
    remedy = f"have them request less {what}" if is_charged else "have an administrator set --charge=blocked"
    return (
        f"pods of {_tenants(tenants)} make free GPUs unusable, because they request more {what} per GPU than the "
        f"nodes have; wait for them to end, or {remedy}"
    )


wording.define(
    ", ",
    OverLimit=_over_limit,
    SharedLimit=lambda tenant, causes: f"{wording.describe(causes)}, although {tenant} itself has enough quota",
    HeldBy=lambda gangs: f"for {summarize_names(gangs, NAMED)}",
    NotLentBy=_not_lent,
    FreeButNotLent=lambda gpus, tenants: f"{_do_not_lend(tenants)} {gpus} of the free GPUs",
)


def _blocked_by_covered_gangs(tenant: str, borrowers: Sequence[str]) -> str:
    if not borrowers:
        return (
            f"tenant {tenant} has enough quota for it, but the nodes are used by other tenants' workloads that are "
            "within their own quotas"
        )
    return (
        f"tenant {tenant} has enough quota for it, but taking back the GPUs borrowed by {_tenants(borrowers)} would "
        "not free enough where it may run; the other workloads there are within their quotas, and Muster may not "
        "evict enough of them"
    )


wording.define(
    MustBorrow=_must_borrow,
    QuotaLent=lambda tenant, borrowers: (
        f"tenant {tenant} has enough quota for it, but {_tenants(borrowers)} {'have' if borrowers[1:] else 'has'} "
        "borrowed GPUs"
    ),
    CoveredInTheWay=_blocked_by_covered_gangs,
    BlockedByRequests=_blocked_by_requests,
    QuotaAndCapacity="more quota alone would not start it, because the nodes do not have enough free capacity for it either",
    WaitForEnds="wait for running workloads to end",
    WaitForGangs=lambda gangs: f"wait for {summarize_names(gangs, NAMED)} to end",
    RequestLess="request fewer GPUs",
    SurviveEviction=lambda risk: risk_messages.ADVICE[risk].remedy,
    AllowBorrowing=f'set {names.MAY_BORROW}: "true" to accept that a reclaim can end it',
    RaiseQuota="raise the quota",
    RaiseLimit=lambda tenant, model, gpus: (
        f"raise that limit by {format_count(gpus, f'{model} GPU' if model else 'GPU')}"
    ),
    Lend=_lend,
    EnablePreemption="enable preemption (--preempt execute)",
)
