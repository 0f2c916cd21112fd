"""Names the product in the messages about gangs that request accelerator cards, which the engine knows only as GPUs."""

from dataclasses import replace

from scheduler.core.model import gangs, reasons
from scheduler.core.model.causes import Cause
from scheduler.inputs.cluster import fleet

GPUS = "GPUs"


def named(refusal: reasons.Rejection, gang: gangs.Gang | None, live: fleet.Fleet) -> reasons.Rejection:
    """Return a rejection that counts in a unit such as "Gaudi3 cards", if all GPUs of the gang are cards."""
    if gang is None or refusal.resource != GPUS or refusal.reason is reasons.Reason.QUOTA:
        return refusal
    options = [option for role in gang.roles for option in (role.request, *role.request.alternatives) if option.gpus]
    products = {product for option in options for product in option.gpu_models or ("",)}
    cards = {
        gpu.model.name
        for alike in live.catalog().machines
        for gpu in alike[0].topology.gpus
        if gpu.is_accelerator_planned_as_gpu
    }
    if not (products and products <= cards):
        return refusal
    unit = f"{' or '.join(sorted(products))} cards"
    return replace(refusal, resource=unit, causes=tuple(_in_unit(cause, unit) for cause in refusal.causes))


def _in_unit(cause: Cause, unit: str) -> Cause:
    facts = ((name, unit if name == "unit" and value == GPUS else value) for name, value in cause.facts)
    return replace(cause, facts=tuple(facts))
