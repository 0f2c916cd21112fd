"""How long the control loop waits for others before it says so, and before it acts."""

from dataclasses import dataclass

SAY_S = 10.0
"""What keeps a gang, or its devices, for longer than this is said in its status and in Events."""

BEHIND_S = 5.0
"""What was not seen is missing after this. Each kind has its own watch, one may be behind another, and people create the
objects of a gang one after the other.
"""

OWNER_S = 660.0
"""Devices are kept so long for a pod that its owner recreates: the longest pause of the Job controller is 10 minutes."""


SANDBOX_S = 120.0
"""A kubelet has mounted the volumes of a bound pod and had its devices prepared after this, if all goes well."""

VICTIMS_S = 40.0
"""The victims of kube-scheduler have ended after this, unless they have more than the default grace period."""

NODE_S = 600.0
"""An autoscaler has added a node with GPUs after this, if it can."""

REMAKE_S = 20.0
"""An owner that does not pause has made the next pods of an evicted gang so long after the last one is gone."""


ENDING_S = 5.0
"""Pods whose owner was deleted or suspended go within moments; whatever still ends after that keeps only its own devices."""

RENEW_S = 30.0
"""A gang that runs without all its pods learns after this what it lacks by now: each renewal costs a search."""

LOOK_S = 1.0
"""A gang of which no pod is left for a moment is looked at so often."""

BIND_S, INCOMPLETE_S, RESPAWN_S = 300.0, 30.0, 120.0
"""The defaults of `Patience`."""


@dataclass(frozen=True, slots=True)
class Patience:
    """Durations in seconds.

    Attributes
    ----------
    bind_s : float
        For kube-scheduler to bind released pods.
    incomplete_s : float
        For missing pods, before the gang's status names them: its size may be mistyped, or a pod of it refused.
    respawn_s : float
        For an owner to recreate the pods of an evicted gang, whose devices are kept meanwhile.
    missing_s : float
        For the successor of a deleted pod that no owner recreates; 0 keeps its devices until the gang ends.
    """

    bind_s: float
    incomplete_s: float
    respawn_s: float
    missing_s: float = 120.0
