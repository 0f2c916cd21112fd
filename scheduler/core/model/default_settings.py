"""The defaults of settings that the scheduler, the record of jobs, the kubectl plugin and the simulator all depend on.

The chart has no defaults of its own for them. Stored data never relies on these values: a decision log and a record of
jobs state the settings that were in effect.
"""

from typing import Final

PREEMPT: Final = "execute"
"""kube-scheduler does not preempt for gated pods, so PriorityClasses and reclaims work only if Muster does."""

CHARGE: Final = "blocked"
"""Otherwise a team could fill the nodes' memory within its own quota, and keep other teams out of theirs."""
