"""The history keeps ended gangs compactly, and gives them back as they were."""

import gc
import tracemalloc

from scheduler.controller.writer import timelines
from scheduler.core.gang import effects, events
from scheduler.core.model import gangs, requests
from scheduler.endpoints.explain import history
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs


def come_and_go(past, number):
    identity = observed_gangs.Identity("ml", f"job-{number}", "Job", str(number))
    gang = gangs.Gang(identity.key, (gangs.Role("pods", 2, requests.PodRequest(gpus=8)),), decision_id=f"id-{number}")
    workload = observed_gangs.ObservedGang(identity, pods.Owner("batch/v1", "Job", str(number), f"u{number}"), gang)
    timeline = timelines.Timeline(identity.key, 0.0, workload=workload)
    past.decided(events.Tick(), [effects.Conflict(gang, f"other claims hold devices of node {number}", "test")], 0.0)
    past.written(timeline, 1.0)
    past.ended(timeline)
    return workload


def test_a_gang_that_comes_again_continues_its_history():
    past = history.History()
    first, second, _ = (come_and_go(past, number) for number in (1, 2, 1))
    assert [past.ended_gang(each.identity.key) for each in (first, second)] == [first, second]
    assert past.ended_identities() == [first.identity, second.identity]
    assert past.ended_gang("ml/job-2").gang.decision_id == "id-2"
    assert [entry.what for entry in past.of("ml/job-1")] == 2 * ["Conflict", "Released", "Ended"]


def test_an_ended_gang_takes_less_than_a_kilobyte():
    past = history.History()
    come_and_go(past, 0)
    tracemalloc.start()
    try:
        for number in range(1, 101):
            come_and_go(past, number)
        gc.collect()  # empties the interpreter's free lists
        assert tracemalloc.get_traced_memory()[0] < 100 * 1000
    finally:
        tracemalloc.stop()
