"""The batch of gangs that the control loop is reconciling.

It may take several iterations, and ends before the next begins.

Usually each gang may start as soon as it is queued. But after an outage or a stop, the gangs that have been waiting are a
backlog. The decision machine then starts none of them until all are queued, so its own order decides among them.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from scheduler.core.gang import events
from scheduler.inputs.workloads.observed_gangs import Identity


class ServedBacklogGang(NamedTuple):
    """A gang of a backlog that a scheduling pass has considered.

    It is reconciled again, so that its pods show the result.
    """

    identity: Identity


type BatchItem = Identity | ServedBacklogGang | events.BacklogBegan | events.BacklogServed | events.QueueAged


@dataclass(slots=True, eq=False)
class ReconcileBatch:
    """The rest of the current batch.

    Attributes
    ----------
    done : Event
        Set at the end of a new leader's first batch.
    """

    done: asyncio.Event = field(default_factory=asyncio.Event)
    batch: deque[BatchItem] = field(default_factory=deque, init=False)

    @property
    def remaining_gangs(self) -> list[Identity]:
        """Return the gangs of the batch that have yet to be reconciled, in later iterations of the loop."""
        return [each for each in self.batch if isinstance(each, Identity)]

    def add(self, gangs: Iterable[Identity]) -> None:
        """Add gangs that are to be reconciled in this order."""
        self.batch.extend(gangs)

    def add_gangs_to_queue_together(self, gangs: Sequence[Identity]) -> None:
        """Add waiting gangs to the batch so that all of them enter the scheduling queue before any may start."""
        # Nodes are reserved for a starving gang only in the scheduling pass after its refusal.
        self.batch.extend((events.BacklogBegan(), *gangs, events.BacklogServed(), events.QueueAged()))
        self.batch.extend(map(ServedBacklogGang, gangs))

    def take_while_time_remains(self, has_time: Callable[[], bool]) -> Iterator[BatchItem]:
        """Remove and yield the next item of the batch, and further items for as long as `has_time` returns True."""
        while self.batch:
            yield self.batch.popleft()
            if not has_time():
                break
        if not self.batch:
            self.done.set()
