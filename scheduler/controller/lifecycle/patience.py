"""Timeouts: how long the control loop waits for other components before it reports a delay or acts."""

from dataclasses import dataclass

REPORT_S = 10.0
"""How long a gang or its devices may be blocked before the reason is reported in its status and in Events."""

BEHIND_S = 5.0
"""How long to wait before an unseen object counts as missing.

The watches of different kinds can lag behind each other, and users create the objects of a gang one after another.
"""

OWNER_S = 660.0
"""How long devices stay reserved for a pod that its owner will recreate. The Job controller backs off for up to 10 minutes."""


SANDBOX_S = 120.0
"""The time within which a kubelet normally mounts a bound pod's volumes and prepares its devices."""

VICTIMS_S = 40.0
"""The time within which pods preempted by kube-scheduler terminate, given the default grace period."""

NODE_S = 600.0
"""The time that an autoscaler is given to add a GPU node."""

REMAKE_S = 20.0
"""The time that a controller without back-off needs to recreate an evicted gang's pods after the last one is gone."""

JOB_BACK_OFF_S = 10.0
"""The Job controller's pause after the first failed pod."""

TERMINATION_WAIT_S = 5.0
"""How long to wait for the pods of a deleted or suspended owner.

After that, each terminating pod holds only its own devices.
"""

RENEW_S = 30.0
"""The interval at which a running gang with unplaced pods refreshes the reason. Each refresh costs a placement search."""

LOOK_S = 1.0
"""The polling interval for brief waits, such as for a gang that momentarily has no pods."""

LABELS_S = 0.1
"""The wait for the next turn of the loop, which reads the node labels that a pod is the first to select."""

BACKOFF_S = 15.0
"""The time within which kube-scheduler binds a pod for which capacity was freed. It backs off for up to 10 s."""

BIND_S, INCOMPLETE_S, RESPAWN_S = 300.0, 30.0, 120.0
"""The defaults of `Patience`."""


@dataclass(frozen=True, slots=True)
class Patience:
    """The configurable timeouts of the life cycle, in seconds.

    Attributes
    ----------
    bind_s : float
        For kube-scheduler to bind ungated pods.
    incomplete_s : float
        For missing pods, before the gang's status reports them. The size may be mistyped, or a pod was denied.
    respawn_s : float
        For an owner to recreate the pods of an evicted gang, whose devices stay reserved meanwhile.
    missing_s : float
        For the replacement of a deleted pod that no owner recreates. 0 reserves its devices until the gang ends.
    scale_up_s : float
        For the next of the nodes that a gang has requested.
    dead_node_s : float
        For an unreachable node to return, before its pods are deleted by force. 0 waits for ever.
    """

    bind_s: float
    incomplete_s: float
    respawn_s: float
    missing_s: float = 120.0
    scale_up_s: float = NODE_S
    dead_node_s: float = 0.0

    @property
    def first_node_s(self) -> float:
        """The time within which a requested node at least registers, if it comes at all."""
        return self.scale_up_s / 2
