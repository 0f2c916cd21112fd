"""The file of bounds is true to its own trials, and figures that depend on no machine are held in every run of the tests."""

import tomllib

import pytest

from benchmarks import figure, gangs, openb
from benchmarks.node import driver
from scheduler.inputs import policies
from simulator import kernel
from simulator.packing_study import inflation, studies

FILE = tomllib.loads(figure.BOUNDS.read_text(encoding="utf-8"))
ENTRIES = [(section, name) for section, table in FILE.items() for name in table]


@pytest.mark.parametrize(("section", "name"), ENTRIES)
def test_every_trial_keeps_its_bound_or_says_why_not(section: str, name: str) -> None:
    entry, bound = FILE[section][name], figure.bounds(section)[name]
    missed = [trial for trial in entry.get("trials", ()) if bound.holds(trial) is False]
    assert bool(missed) == bool(entry.get("missed")), f"{name}: trials beyond {bound}: {missed}"
    if "goal" in entry and bound.value is not None:
        assert bound.at_most and entry["goal"] < bound.at_most, f"{name}: a goal that is reached is the bound"


@pytest.mark.parametrize("kind", ["dgx-1v", "a100-pcie-pairs-crossed", "hgx-h100"])
def test_first_fit_on_our_slices_is_as_good_as_the_bounds_say(kind: str) -> None:
    [taken] = figure.take("driver", [(f"first fit gain: {kind}", lambda: driver.gain(kind))])
    assert taken.ok, taken


@pytest.mark.slow
def test_our_policy_leaves_fewer_gpus_unallocated_than_fgd(traces) -> None:
    """Two seeds of one workload in one process: the compiled code is loaded once, and the cut is far from its bound."""
    chosen = [policies.load(name) for name in (openb.BASELINE, openb.OURS)]
    made = studies.study(traces / "openb", chosen, inflation.seeds(2), ("default",))
    for load in studies.LOADS:
        share, _ = studies.cut(made, openb.OURS, openb.BASELINE, load, "default")
        assert figure.bounds("openb")["cut against fgd"].holds(share), f"{share:.1f} % at {load} %"


@pytest.mark.slow
@pytest.mark.regression
def test_a_default_installation_beats_every_rival_where_pods_require_gpu_models(traces) -> None:
    rivals = (openb.BASELINE, *openb.SIMPLE)
    chosen = [policies.load(name) for name in (openb.OURS, *rivals)]
    made = studies.results(studies.prepare(traces / "openb", chosen, ("gpuspec25",), learns=True), inflation.seeds(1))
    assert min(studies.cut(made, openb.OURS, rival, 100, "gpuspec25")[0] for rival in rivals) > 20


@pytest.mark.slow
def test_gangs_wait_as_long_on_a_public_trace_as_the_manual_says(traces) -> None:
    """The figures are the decision machine's. tests/simulator/test_compiled.py checks that compiled code agrees with it."""
    measured = gangs.measured(traces / "elasticflow/cluster04.csv", "muster", compiled=kernel.AVAILABLE)
    for measure, (key, divisor) in gangs.MEASURES.items():
        assert FILE["gangs"][measure]["trials"][0] == pytest.approx(measured[key] / divisor, rel=1e-3), measure
