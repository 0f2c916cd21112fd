"""Follows owner references upwards, as far as Muster watches the objects."""

from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs


def controllers(objects: gang_specs.Objects, namespace: str, owner: pods.Owner) -> list[pods.Owner]:
    """Return the controller of `owner`, such as the TrainJob of a JobSet, then the controller of that, and so on."""
    chain = [owner]
    while item := objects.get(chain[-1].kind, namespace, chain[-1].name):
        above = pods.controller(item["metadata"])
        is_namesake = chain[-1].uid not in ("", item["metadata"].get("uid"))
        if is_namesake or not above.kind or above in chain:  # References can form a cycle.
            break
        chain.append(above)
    return chain[1:]
