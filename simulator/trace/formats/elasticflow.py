"""Microsoft's ITP clusters as published with ElasticFlow (ASPLOS'23): submission, duration and gang size in GPUs."""

import numpy as np

from simulator.trace import jobs, pods, repeats, tables

COLUMNS = ("job_id", "submission_time", "duration", "num_gpu")
MORE = ("deadline", "model_name", "batch_size")
"""Columns of the variant with deadlines; they are not used."""

MAX_GPUS = 65_536
MAX_SUBMIT_S = 4e9
MAX_DURATION_S = 10 * 365 * 86_400.0


def read(source: tables.Table, name: str, size: pods.PodSize = pods.DEFAULT) -> jobs.Trace:
    """Make a trace of a job list; gangs become pods of up to `size.gpus_per_node` GPUs."""
    source = repeats.identical_once(source.need(COLUMNS, MORE), "job_id")
    gpus, shape_index = np.unique(source.integers("num_gpu", 1, MAX_GPUS), return_inverse=True)
    return jobs.build(
        name,
        [pods.training(count, size) for count in gpus.tolist()],
        names=source.names("job_id"),
        submit_s=source.since("submission_time", MAX_SUBMIT_S),
        duration_s=source.spans("duration", MAX_DURATION_S),
        shape=shape_index,
        sha256=source.sha256,
    )
