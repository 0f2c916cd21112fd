"""Invalid rows in observe mode's record."""

from simulator.trace import traces

HEADER = "name,submit_s,duration_s,pods,gpus,eligible_s,first_start_s,start_s,end_s,estimated,pod_runs"
RUN = '"[[""n0"",8,1000,0,false]]"'


def read(tmp_path, row):
    running = (f"ml/run-{number},1000,7200,1,8,1000,1000,1000,,0,{RUN}" for number in range(4))
    (path := tmp_path / "trace.csv").write_text("\n".join((HEADER, *running, row, "")))
    return traces.read(path)


def test_a_row_with_broken_runs_is_skipped_and_named(tmp_path):
    trace = read(tmp_path, "ml/cut,1000,7200,1,8,1000,1000,1000,,0,[[")
    assert len(trace) == 4 and any("pod_runs" in note and "line 6" in note for note in trace.notes)
