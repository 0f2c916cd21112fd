"""Explains why a quota counts more GPUs than pods request: they block others with their CPU or memory."""

from collections.abc import Iterator

from scheduler.controller.messages import waits, wording
from scheduler.core.gang import state_views
from scheduler.core.gang.queries import earlier_charges
from scheduler.core.gang.tenant_specs import ANY
from scheduler.core.gang.tenants import blocked_gpus, quotas
from scheduler.core.model import gangs, reasons
from scheduler.core.model.causes import Cause


def _gpus(milli: int) -> str:
    number = round(milli / quotas.WHOLE, 2)
    return f"{number:g} GPU{'s' * (number != 1)}"


def _amount(resource: str, amount: int) -> str:
    return reasons.format_resource_amount(amount, "milli-CPU" if resource == "cpu" else "MiB of memory")


wording.define(
    ChargedForBlocked=lambda pods, own, charged, resource, requested, share: (
        f"{pods} counts as {_gpus(charged)} in the quota, because it requests {_amount(resource, requested)}, and the "
        f"proportional share of {_gpus(own)} on a node is only {_amount(resource, share)}"
    ),
    RequestLessOf=lambda resources: "request less " + " and ".join(resources).replace("cpu", "CPU"),
    QuotaOfBlocked=lambda tenant, milli: (
        f"tenant {tenant} is also charged for {_gpus(milli)} that nobody else can use, because its running pods take "
        "the CPU or memory of those nodes"
    ),
)


def describe(state: state_views.StateView, gang: gangs.Gang) -> str:
    """Return why a gang costs more quota than its GPUs, or "" if it does not."""
    return wording.describe(_causes(state, gang))


def _causes(state: state_views.StateView, gang: gangs.Gang) -> Iterator[Cause]:
    for role in state.with_current_quota_charge(gang).roles:
        pod = max((role.request, *role.request.alternatives), key=lambda each: each.blocked_milli)
        is_charged = pod.blocked_milli > quotas.requested_pods_milli(1, role.request)
        if is_charged and (
            found := blocked_gpus.gpus_blocked_by_pod(
                pod, state.scoring.topology, earlier_charges.find_former_charging_rule(state, gang.name)
            )
        ):
            by_cpu, own = found.resource == "cpu", quotas.requested_milli_ignoring_alternatives(1, pod)
            allocatable = found.node.cpu_milli if by_cpu else found.node.memory_mib
            yield Cause.from_facts(
                "ChargedForBlocked",
                pods=f"each pod of role {role.name}" if gang.roles[1:] else "each pod" if role.count > 1 else "its pod",
                own=own,
                charged=found.milli,
                resource=found.resource,
                requested=pod.cpu_milli if by_cpu else pod.memory_mib,
                share=allocatable * own // found.node.gpu_milli,
            )


@waits.when()
def of_gang(wait: waits.Wait, gang: gangs.Gang) -> Iterator[Cause]:
    """Yield why a gang costs more quota than its GPUs, unless it is within its tenant's quota all the same."""
    if wait.refusal.reason is reasons.Reason.QUOTA or not wait.machine.ledger.can_start_without_borrowing(gang):
        yield from _causes(wait.machine, gang)


@waits.when()
def of_tenant(wait: waits.Wait, gang: gangs.Gang) -> Iterator[Cause]:
    """Yield a cause if a gang is beyond a quota of which its tenant's running pods use a part only by blocking GPUs."""
    ledger = wait.machine.ledger
    if (milli := ledger.use.blocked.get((gang.tenant, ANY), 0)) and not ledger.can_start_without_borrowing(gang):
        yield Cause.from_facts("QuotaOfBlocked", tenant=gang.tenant, milli=milli)
