"""Schedulers that work, and one that is away."""

import math
from dataclasses import replace

from scheduler.controller.lifecycle.views.binding import scheduler_signs
from scheduler.inputs.cluster import informer_store
from scheduler.inputs.objects import pods

POD = pods.Pod("ml", "w", "u", "1", {}, {})


def test_a_scheduler_works_from_its_first_sign_after_a_pause() -> None:
    now = 0.0
    signs = scheduler_signs.SchedulerSigns(lambda: now, pause_s=300)

    def changes(**fields: str) -> None:
        signs.take(informer_store.Change("pods", ("ml", "w"), POD, replace(POD, **fields)))

    changes(unbound=scheduler_signs.NO_NODES)  # Muster's own word
    changes(phase="Failed")
    assert signs.working_since("default-scheduler", 0) == math.inf
    for now, sign in ((10, {"node": "n"}), (200, {"unbound": "0/4 nodes are available"}), (400, {"node": "n"})):
        changes(**sign)
    assert signs.working_since("default-scheduler", 100) == 10
    assert signs.working_since("default-scheduler", 401) == signs.working_since("other", 0) == math.inf
    now = 1000
    changes(node="n")
    assert signs.working_since("default-scheduler", 401) == 1000
