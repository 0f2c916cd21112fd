"""A replay keeps a recorded task within its quota, as the scheduler does, but not in a record of an earlier release."""

import polars as pl
import pytest

from scheduler.core.model import names
from scheduler.kubectl import record_files
from scheduler.programs.observer import records
from simulator.trace import traces
from tests.programs.observer import clusters


@pytest.mark.parametrize("has_column", [True, False])
def test_the_record_says_which_jobs_avoid_borrowing(tmp_path, has_column):
    cluster, node = clusters.Cluster(tmp_path).start(), min(clusters.RACKS)
    cluster.pod("task").pod("borrower", annotations={names.MAY_BORROW: "true"}).job("job", 1)
    for step, pod in enumerate(("task", "borrower", "job-0")):
        cluster.at(200 * step).bind(**{pod: node}).at(200 * step + 100).finish(pod)
    record_files.save(cluster.at(1000).files(), tmp_path / "saved")
    path = tmp_path / "saved" / records.TRACE
    if not has_column:
        pl.read_csv(path, infer_schema=False).drop("avoids_borrowing").write_csv(path)
    trace = traces.read(path)
    avoiding = [
        name for name, shape in zip(trace.names, trace.shape, strict=True) if trace.shapes[shape].gang.avoids_borrowing
    ]
    assert len(trace) == 3 and [name.partition("#")[0] for name in avoiding] == ["ml/pod-task"] * has_column
