"""The ways in which a message about a gang is published: its Event, its status reason, and the Event's rate limit."""

from enum import Enum, auto
from typing import NamedTuple

from scheduler.controller.writer import status_reasons
from scheduler.controller.writer.kubernetes_events import Reason


class Limit(Enum):
    """Which new messages get an Event. All of them go to the status at once."""

    NONE = auto()
    """Each one."""

    NEWS = auto()
    """Those in which more than the numbers have changed. The numbers change with time and with every node."""

    INTERVAL = auto()
    """One in `gang_reports.QUIET_S` for each status reason."""


class Channel(NamedTuple):
    """The Event reason, status reason and rate limit for one kind of message about a gang.

    `lacks_pods` means that the gang may hold devices for pods that do not exist.
    """

    event: Reason | None
    status: str
    limit: Limit = Limit.NONE
    lacks_pods: bool = False


INCOMPLETE = Channel(Reason.GANG_INCOMPLETE, status_reasons.INCOMPLETE, Limit.INTERVAL, lacks_pods=True)
HELD = Channel(Reason.GANG_WAITING, status_reasons.INCOMPLETE, Limit.INTERVAL)
WAITS_FOR_NODES = Channel(Reason.GANG_WAITING, status_reasons.WAITS_FOR_NODES, Limit.NEWS)
SCALE_UP_STALLED = Channel(Reason.SCALE_UP_STALLED, status_reasons.SCALE_UP_STALLED, Limit.NEWS)
ROLLED_BACK = Channel(Reason.GANG_ROLLED_BACK, status_reasons.ROLLED_BACK)
NOT_UNGATED = Channel(Reason.GANG_NOT_BOUND, status_reasons.NOT_UNGATED)
NOT_BOUND = Channel(Reason.GANG_NOT_BOUND, status_reasons.NOT_BOUND)
STILL_NOT_BOUND = Channel(Reason.GANG_NOT_BOUND, status_reasons.NOT_BOUND, Limit.NEWS)
NOT_STARTED = Channel(Reason.GANG_INCOMPLETE, status_reasons.NOT_STARTED, Limit.INTERVAL)
UNHEALTHY = Channel(Reason.GANG_UNHEALTHY, status_reasons.UNHEALTHY, Limit.INTERVAL)
FOLLOWED = Channel(Reason.GANG_WAITING, status_reasons.RESERVED, Limit.NEWS)
IDLE = Channel(None, status_reasons.IDLE)
HUNG = Channel(None, status_reasons.HUNG)
TERMINATING = Channel(None, status_reasons.ENDING)
WITHHELD = {word: Channel(Reason.GANG_WAITING, word) for word in (status_reasons.HELD, status_reasons.QUEUE_STOPPED)}
