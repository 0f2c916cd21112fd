"""Which standalone pods can do without a pin to their node, and what they are free to do then."""

from dataclasses import replace

from scheduler.cluster import ownership, world
from scheduler.model import names
from scheduler.objects import pods
from scheduler.workloads import observed_gangs


def is_led_by_claim(pod: pods.Pod, known: world.World) -> bool:
    """Return whether a pod has no node and no pin, its claim is its own, and only Muster can allocate that again."""
    if pod.node or (pod.pinned and not pod.loose) or len(pod.claims) != 1 or not pod.claims[0].template:
        return False
    return not ownership.left_alone(replace(pod, gates=()), known) and not known.live.unowned()


def with_own_spread(identity: observed_gangs.Identity, pod: pods.Pod, known: world.World) -> pods.Pod:
    """Return a pod without the limit for each node that a pin would add to its topology spread, if it gets none."""
    if not pod.loose_rules or identity.kind != "Pod":
        return pod
    loose = names.PLANNED_NODE in pod.annotations if pod.released else is_led_by_claim(pod, known)
    return replace(pod, shared_rules=pod.loose_rules) if loose else pod
