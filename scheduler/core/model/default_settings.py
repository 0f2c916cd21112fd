"""The defaults of settings that the scheduler, the record of jobs, the kubectl plugin and the simulator all depend on.

The chart has no defaults of its own for them. Stored data never relies on these values: a decision log and a record of
jobs state the settings that were in effect.
"""

from typing import Final

PREEMPT: Final = "execute"
"""kube-scheduler does not preempt for gated pods, so PriorityClasses and reclaims work only if Muster does."""

DEAD_NODE_AFTER: Final = "30s"
"""With the 50 seconds that Kubernetes takes to notice a silent node, this outlasts the restart of a kubelet."""

FORCE_DELETE: Final = "safe"
"""Otherwise a pod on a node that is only cut off could write the same checkpoint as its replacement."""

CHARGE: Final = "blocked"
"""Otherwise a team could fill the nodes' memory within its own quota, and keep other teams out of theirs."""
