"""Where a node autoscaler can add nodes, as far as the control loop has observed it."""

from dataclasses import dataclass, replace

from scheduler.core.model import plugin_resources, requests
from scheduler.core.model.node_constraints import NodeConstraints


@dataclass(frozen=True, slots=True, order=True)
class NodeGroup:
    """The nodes, present or not, that pods with the same node constraints and kinds of device can use.

    Attributes
    ----------
    resources : tuple of str
        The device plugins' resources, in place of their GPU models, which change with the present nodes.
    fits : bool
        Whether it stands only for gangs whose pods fit one by one on its free nodes. An autoscaler may see no need for
        a node then, so the failure of such a request says nothing about others.
    """

    nodes: NodeConstraints = NodeConstraints()
    gpu_models: tuple[str, ...] = ()
    resources: tuple[str, ...] = ()
    accelerators: tuple[str, ...] = ()
    fits: bool = False

    @classmethod
    def from_pod_request(cls, pod: requests.PodRequest) -> NodeGroup:
        """Describe the kind of node that an autoscaler would have to add for a pod."""
        nodes = replace(pod.nodes.user_declared_constraints, tolerations=pod.nodes.tolerations)
        resources = tuple(sorted(set(filter(None, map(plugin_resources.resource_prefix_of_model, pod.gpu_models)))))
        return cls(nodes, () if resources else pod.gpu_models, resources, tuple(kind for kind, _ in pod.accelerators))

    def accepts_gpu_model(self, gpu_model: str) -> bool:
        if self.resources:
            return plugin_resources.resource_prefix_of_model(gpu_model) in self.resources
        return not self.gpu_models or gpu_model in self.gpu_models

    def includes_group(self, other: NodeGroup) -> bool:
        """Return True if every node that could be added to `other` would belong to this group too."""
        own, theirs = self.nodes, other.nodes
        return (
            (self.resources, self.accelerators) == (other.resources, other.accelerators)
            and (not self.gpu_models or set() < set(other.gpu_models) <= set(self.gpu_models))
            and set(own.selector) <= set(theirs.selector)
            and own.terms in ((), theirs.terms)
            and all(
                any(wider.is_at_least_as_broad_as(each) for wider in own.tolerations) for each in theirs.tolerations
            )
        )


@dataclass(frozen=True, slots=True)
class NodeSupply:
    """What a node autoscaler can do for waiting gangs. The default is a cluster without one.

    Attributes
    ----------
    elastic_models : tuple of str
        The GPU models of which the autoscaler has added nodes. It may remove those when they are idle.
    fixed_models : tuple of str
        The GPU models of which the present GPUs are all that is to be expected, with `ANY` if that holds for each.
    full : tuple of NodeGroup
        The groups that have a size at which a request for nodes has failed.
    unserved : tuple of str
        Further gangs that get no nodes: they cannot request any, or their request has timed out.
    """

    autoscaled: bool = False
    elastic_models: tuple[str, ...] = ()
    fixed_models: tuple[str, ...] = ()
    full: tuple[NodeGroup, ...] = ()
    unserved: tuple[str, ...] = ()

    @property
    def gpu_models_that_cannot_grow(self) -> tuple[str, ...] | None:
        """The GPU models of which the autoscaler will add no nodes (`fixed_models`), or None without an autoscaler."""
        return self.fixed_models if self.autoscaled else None

    def has_scale_up_failed_for(self, group: NodeGroup) -> bool:
        """Return whether a request for more nodes has failed for this group, or for a group that includes it."""
        return any(each.includes_group(group) and each.fits <= group.fits for each in self.full)
