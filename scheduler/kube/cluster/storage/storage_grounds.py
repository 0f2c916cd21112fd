"""What decides whether pods can have their volumes on a node: a refusal for them says nothing once that has changed."""

from collections.abc import Iterable
from dataclasses import dataclass

from scheduler.kube.cluster import world
from scheduler.kube.objects import pods, volumes

Key = tuple[str, str]


@dataclass(frozen=True, slots=True)
class Grounds:
    """The objects of some pods' volumes, as they were when a node refused the pods.

    Attributes
    ----------
    claims : tuple of (namespace, name)
        Without those that go with their pods: each next pod would count as a change.
    classes : tuple of str or None
        As the claims name them.
    unmade : tuple of str
        The claims that had no volume.
    """

    node: str
    claims: tuple[Key, ...]
    classes: tuple[str | None, ...]
    unmade: tuple[str, ...]
    state: tuple[object, ...]

    def have_changed(self, known: world.World) -> bool:
        """Return whether a claim, its volume, a class or the labels of the node are others now."""
        return _state(self.node, self.claims, self.classes, known) != self.state


def of(refused: Iterable[pods.Pod], node: str, known: world.World) -> Grounds | None:
    """Return the grounds of this moment; None for pods without volumes."""
    used = {(pod.namespace, volume.claim): pod.uid for pod in refused for volume in pod.volumes}
    there = {key: claim for key in sorted(used) if (claim := known.store["volumeclaims"].get(key)) is not None}
    if not there:
        return None
    claims = tuple(key for key, claim in there.items() if claim.owner != used[key])
    classes = tuple(dict.fromkeys(claim.storage_class for claim in there.values()))
    unmade = tuple("/".join(key) for key, claim in there.items() if not claim.volume)
    return Grounds(node, claims, classes, unmade, _state(node, claims, classes, known))


def _state(node: str, claims: Iterable[Key], classes: Iterable[str | None], known: world.World) -> tuple[object, ...]:
    store, there = known.store, known.live.node(node)
    bound = (claim and (claim.volume, claim.storage_class) for claim in map(store["volumeclaims"].get, claims))
    return (
        there and there.labels,
        *((each, each and store["volumes"].get(("", each[0]))) for each in bound),
        *(volumes.storage_class(name, store["storageclasses"]) for name in classes),
    )
