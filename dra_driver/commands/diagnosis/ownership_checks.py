"""Reports whether the driver serves the node or stands by. Stand-by is normal in a migration, so it is no failure."""

from collections.abc import Iterator, Mapping, Sequence

from dra_driver import ownership
from dra_driver.claim_lifecycle import mig_owner
from dra_driver.device_sharing import mig_instances
from dra_driver.findings import Finding, Verdict
from scheduler.core.model import reasons


def check(
    decision: ownership.Ownership, published: int, foreign: Mapping[str, Sequence[mig_instances.Instance]]
) -> Iterator[Finding]:
    """Explain a decision; `published` counts the driver's ResourceSlices of the node, `foreign` is by the GPU's UUID."""
    if not decision.known:
        yield Finding("ownership", Verdict.FAIL, f"the driver publishes nothing: {decision.reason}", decision.remedy)
        return
    if decision.stands_by:
        state = f"the driver stands by: {decision.reason}"
        yield Finding("ownership", Verdict.WARN, state, f"for Muster to serve the node, {decision.remedy}")
    else:
        yield Finding("ownership", Verdict.OK, "no device plugin or other DRA driver serves the node's accelerators")
    yield _published(decision, published)
    for gpu, instances in foreign.items():
        yield _foreign(
            decision, f"{gpu} has {reasons.format_count(len(instances), 'MIG instance')} that Muster did not create"
        )


def _published(decision: ownership.Ownership, count: int) -> Finding:
    slices = reasons.format_count(count, "ResourceSlice")
    if decision.stands_by and count:
        state = f"{slices} of a driver that should stand by: devices may be allocated twice"
        return Finding(
            "published", Verdict.WARN, state, "if they stay for more than a few seconds, see the driver's log"
        )
    if decision.stands_by:
        return Finding("published", Verdict.OK, "no ResourceSlice, as the driver stands by")
    if count:
        return Finding("published", Verdict.OK, slices)
    state = (
        "no ResourceSlice: the driver does not run, or is starting, or waits up to a minute for another owner to return"
    )
    return Finding("published", Verdict.WARN, state, "if this lasts, see the Node's Events and the driver's log")


def _foreign(decision: ownership.Ownership, subject: str) -> Finding:
    what = "mig instances"
    if decision.adopts_mig_instances:
        state = (
            f"{subject}; the node is annotated, so the driver removes them once it serves the node and they are idle"
        )
        return Finding(
            what, Verdict.WARN, state, f"to keep them, remove the annotation {ownership.ADOPT_MIG_INSTANCES}"
        )
    if decision.stands_by:
        return Finding(what, Verdict.OK, f"{subject}; they are left alone")
    return Finding(what, Verdict.WARN, f"{subject}; what they occupy is not offered", mig_owner.FOREIGN_REMEDY)
