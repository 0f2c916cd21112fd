"""Armada support. Each pod declares its gang's ID and size."""

from scheduler.inputs.workloads import interfaces


class Armada(interfaces.BatchScheduler):
    """Reads the gang ID and cardinality that Armada puts on pods."""

    grouping_keys = name_keys = ("armadaproject.io/gangId",)
    minimum_keys = ("armadaproject.io/gangCardinality",)
