"""An exception in each handler, phase and side task in turn. The cases come from the code, so new ones are covered."""

import asyncio
import dataclasses
import importlib
import inspect
import pkgutil
import typing
from collections import Counter

import pytest
import structlog

from scheduler.controller.lifecycle import holds, phases, reconcile
from scheduler.core.gang import decision_machine, events, handlers, passes
from scheduler.programs.service.replica import defects
from tests.scenarios.defects import sites
from tests.support import scenarios

pytestmark = pytest.mark.slow

BAD = "default/job-bad"


def cases(every, in_ci):
    marks = {in_ci: pytest.mark.regression}
    return [pytest.param(each, id=name, marks=marks.get(name, ())) for name, each in every.items()]


def is_bad(value):
    parts = (getattr(value, field, None) for field in ("key", "name", "gang", "identity"))
    return value == BAD if isinstance(value, str) else any(is_bad(part) for part in parts if part is not None)


def failing(function):
    def fail(*arguments, **named):
        if any(map(is_bad, arguments)):
            raise IndexError("injected")
        return function(*arguments, **named)

    return fail


@pytest.mark.parametrize("kind", cases({each.__name__: each for each in typing.get_args(events.Event)}, "NodeCordoned"))
def test_the_handler_of_each_event(tmp_path, monkeypatch, kind):
    """The handler frees the gang's GPUs before it fails, so a machine that was used again would give them out twice."""

    async def play(cluster):
        await sites.submit(cluster, "bad")
        before, node = sites.devices(cluster, "bad"), scenarios.nodes_of(cluster, "bad")[0]
        about = {"name": BAD, "gang": scenarios.machine(cluster).placed_gangs[BAD].gang, "node": node, "ran_s": 0.0}
        fields = {field.name: about.get(field.name, ()) for field in dataclasses.fields(kind)}
        sent, note, describe = kind(**fields), decision_machine.Machine._apply_event, events.describe

        def half_done(machine, event, now):
            if event is sent:
                note(machine, events.GangCancelled(BAD), now)
                raise IndexError("injected")
            return note(machine, event, now)

        monkeypatch.setattr(events, "describe", lambda event: "a test" if event is sent else describe(event))
        monkeypatch.setattr(decision_machine.Machine, "_apply_event", half_done)
        cluster.home.scheduler.loop.send(sent)
        await asyncio.sleep(5)
        await sites.assert_others_start(cluster)
        assert sites.devices(cluster, "bad") == before and sites.failed_terms(cluster) == 1
        if fields.keys() & {"name", "gang"}:
            assert sites.quarantined(cluster) == [f"gangs {BAD}"] and "IndexError" in sites.event(cluster, "bad")
        elif "node" in fields:
            assert sites.quarantined(cluster) == [f"nodes {node}"] and "IndexError" in sites.event(cluster, node)
        else:
            assert sites.quarantined(cluster) in ([], ["history"])

    scenarios.run(tmp_path, monkeypatch, play, sites.FLEET)


STEPS = {
    **{phase.__name__: phase for phase in reconcile.STEPS_BY_PHASE},
    **{f"hold-{number}": hold for number, hold in enumerate(holds.HOLDS)},
    **{detect.__module__.rpartition(".")[2]: detect for detect in reconcile.DETECTORS},
}


@pytest.mark.parametrize("step", cases(STEPS, "Running"))
def test_each_phase_hold_and_detector(tmp_path, monkeypatch, step):
    async def play(cluster):
        await sites.submit(cluster, "bad")
        before, phase_of = sites.devices(cluster, "bad"), reconcile.determine_gang_phase
        if step in reconcile.STEPS_BY_PHASE:
            monkeypatch.setitem(reconcile.STEPS_BY_PHASE, step, failing(reconcile.STEPS_BY_PHASE[step]))
            monkeypatch.setattr(
                reconcile, "determine_gang_phase", lambda *given: step if is_bad(given[1]) else phase_of(*given)
            )
        for module, name in ((holds, "HOLDS"), (reconcile, "DETECTORS")):
            monkeypatch.setattr(
                module, name, [failing(each) if each is step else each for each in getattr(module, name)]
            )
        cluster.patch("pods", min(before), {"metadata": {"labels": {"touched": "yes"}}})
        await sites.assert_others_start(cluster)
        assert sites.devices(cluster, "bad") == before and sites.quarantined(cluster) == [f"gangs {BAD}"]
        assert "IndexError" in sites.event(cluster, "bad") == scenarios.message(cluster, "job-bad")

    scenarios.run(tmp_path, monkeypatch, play, sites.PLUGINS)


def functions(package):
    for found in pkgutil.iter_modules(package.__path__):
        module = importlib.import_module(f"{package.__name__}.{found.name}")
        own = [each for each in vars(module).values() if inspect.isclass(each) and each.__module__ == module.__name__]
        for owner in (module, *own):
            yield from (
                (owner, name) for name, each in vars(owner).items() if inspect.isfunction(each) and name[0] != "_"
            )


@pytest.mark.timeout(600)
@pytest.mark.parametrize("package", [handlers, passes, phases], ids=lambda each: each.__name__)
def test_each_function_that_a_gang_reaches_in_its_life(tmp_path, package):
    async def life(cluster):
        await sites.submit(cluster, "first", 3, 8)
        await sites.submit(cluster, "bad")
        cluster.end("first")
        await asyncio.sleep(30)
        cluster.delete("pods", cluster.pods("bad")[0]["metadata"]["name"])
        await asyncio.sleep(30)
        await cluster.restart()
        await sites.assert_others_start(cluster)
        cluster.end("bad")
        await asyncio.sleep(30)
        assert len(scenarios.running(cluster)) == 3

    def noting(owner, name, function):
        def note(*arguments, **named):
            reached[owner, name] += any(map(is_bad, arguments))
            return function(*arguments, **named)

        return note

    reached = Counter()
    with pytest.MonkeyPatch.context() as patch:
        for owner, name in list(functions(package)):
            patch.setattr(owner, name, noting(owner, name, getattr(owner, name)))
        scenarios.run(tmp_path, patch, life, sites.FLEET)
    assert +reached
    for owner, name in +reached:
        with pytest.MonkeyPatch.context() as patch, structlog.testing.capture_logs() as logged:
            patch.setattr(owner, name, failing(getattr(owner, name)))
            scenarios.run(tmp_path, patch, life, sites.FLEET)
        assert {line["quarantined"] for line in logged if "quarantined" in line} == {f"gangs {BAD}"}, name


@pytest.mark.regression
def test_each_side_task_starts_again_within_its_term(tmp_path, monkeypatch):
    keep_running, breaks, starts = defects.Defects.keep_running, {}, Counter()

    def breakable(self, name, job):
        async def run():
            starts[name] += 1
            breaks[name], task = asyncio.Event(), asyncio.create_task(job())
            try:
                await breaks[name].wait()
                if task.done():
                    task.result()
            finally:
                task.cancel()
                await asyncio.gather(task, return_exceptions=True)
            raise IndexError("injected")

        return keep_running(self, name, run)

    async def play(cluster):
        await sites.submit(cluster, "first")
        loop = cluster.home.scheduler.loop
        listeners = len(loop.cache.listeners)
        assert {"forecasts", "GPU-hours", "kueue"} < starts.keys()
        for name in [*starts] * 2:
            breaks[name].set()
            await asyncio.sleep(2)
        assert {(starts[name], sites.metric(cluster, "internal_errors_total", part=name)) for name in starts} == {
            (3, 2)
        }
        await sites.assert_others_start(cluster)
        assert cluster.home.scheduler.loop is loop and len(loop.cache.listeners) == listeners

    monkeypatch.setattr(defects.Defects, "keep_running", breakable)
    scenarios.run(tmp_path, monkeypatch, play, sites.FLEET)
