"""The benchmark of placement gives all schedulers the same truth, and Muster only what its policy states."""

import pytest

from benchmarks import figure
from benchmarks.queues import placement


def test_what_a_policy_states_changes_neither_the_jobs_nor_their_true_cost(traces) -> None:
    schedulers = (placement.MUSTER, placement.WRONG, placement.DEFAULTS, placement.KUEUE)
    cells = (placement.Cell(placement.COSTLY, each, "elasticflow/cluster04.csv", 101) for each in schedulers)
    made = [placement.scenario_of(cell, traces) for cell in cells]
    assert [each.policy.spec.run_time.crossing_percent for each in made] == [{"rack": 50}, {"rack": 10}, {}, {}]
    assert [each.queue.mode for each in made] == ["quick", "quick", "quick", "skip"]
    trace = made[0].trace
    assert {(each.trace.sha256, each.crossing_costs) for each in made} == {(trace.sha256, (("rack", 500),))}
    assert trace.gpus() @ trace.duration_s / trace.submit_s[-1] == pytest.approx(0.7 * 288, rel=0.02)


def test_jobs_have_many_names_or_one() -> None:
    cells = (placement.Cell(placement.GENERATIONS, each, "", 101) for each in (placement.DEFAULTS, placement.ONE_NAME))
    many, one = (set(placement.scenario_of(cell).trace.job_templates().tolist()) for cell in cells)
    assert len(many) > 100
    assert one == {"Job/train"}


def test_every_figure_is_a_ratio_of_means_with_a_bound_or_a_goal(monkeypatch) -> None:
    def replayed(cell: placement.Cell, *_, **__) -> placement.Measures:
        names = (placement.MEAN, placement.WEIGHTED, placement.WORK, placement.WAIT, placement.SPLIT)
        return dict.fromkeys(names, cell.seed if cell.scheduler.policy == "muster" else 4)

    monkeypatch.setattr(placement, "replayed", replayed)
    bench, settings = placement.Bench(), list(placement.TABLE)
    assert {row[2] for row in bench.table(settings).rows} == {"0.50", "1.00"}
    taken = list(figure.take("placement", bench.measurements(settings)))
    assert [each.value for each in taken] == pytest.approx([0.5] * len(placement.FIGURES))
    assert all(each.note == "by seed 0.25, 0.50, 0.75" and (each.bound.value or each.bound.goal) for each in taken)
