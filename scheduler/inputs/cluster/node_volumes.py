"""Indexes pods with volumes and VolumeAttachments by node, and tracks which nodes changed."""

from dataclasses import dataclass, field

from scheduler.inputs.cluster import informer_store
from scheduler.inputs.cluster.indexes import pod_sets
from scheduler.inputs.objects import volumes

type Attached = dict[str, dict[informer_store.Key, list[informer_store.Key]]]
"""The volumes of a node by storage driver, each with the pods there that use it."""


@dataclass(slots=True, eq=False)
class NodeVolumes:
    """A per-node index of pods with volumes and of VolumeAttachments.

    Attributes
    ----------
    pods : dict of node to set of key
        Pods with volumes that run on the node or are planned for it.
    attachments : dict of node to dict of name to VolumeAttachment
    attached : dict of node to Attached
        A cache that is filled on demand and cleared when the node changes.
    moved : set of str
        Nodes that changed since their volumes were last reported.
    """

    pods: dict[str, set[informer_store.Key]] = field(default_factory=dict)
    attachments: dict[str, dict[str, volumes.VolumeAttachment]] = field(default_factory=dict)
    attached: dict[str, Attached] = field(default_factory=dict)
    moved: set[str] = field(default_factory=set)
    _nodes: dict[informer_store.Key, str] = field(default_factory=dict)

    def put(self, pod: informer_store.Key, node: str) -> None:
        """Record the node of a pod with volumes. An empty `node` removes the pod."""
        if before := self._nodes.pop(pod, ""):
            pod_sets.enter(self.pods, before, pod, False)
            self._touch(before)
        if node:
            self._nodes[pod] = node
            self.pods.setdefault(node, set()).add(pod)
            self._touch(node)

    def attach(self, change: informer_store.Change) -> None:
        """Update the index for an added, modified or deleted VolumeAttachment."""
        if change.before is not None:
            node = change.before.node
            self.attachments[node].pop(change.key[1])
            if not self.attachments[node]:
                del self.attachments[node]
            self._touch(node)
        if change.after is not None:
            self.attachments.setdefault(change.after.node, {})[change.key[1]] = change.after
            self._touch(change.after.node)

    def memoize(self, node: str, attached: Attached) -> None:
        """Keep a node's volumes in `attached` until the node changes."""
        self.attached[node] = attached

    def take_moved(self) -> set[str]:
        """Return the nodes that changed since the last call."""
        taken, self.moved = self.moved, set()
        return taken

    def touch_all(self) -> None:
        """Invalidate all nodes, because any volume may now belong to a different CSI driver."""
        self.attached.clear()
        self.moved.update(self.pods, self.attachments)

    def _touch(self, node: str) -> None:
        self.attached.pop(node, None)
        self.moved.add(node)
