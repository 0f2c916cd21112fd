"""Armada: each pod names its gang and says how many pods that has."""

from scheduler.workloads import interfaces


class Armada(interfaces.BatchScheduler):
    """armadaproject.io."""

    grouping_keys = name_keys = ("armadaproject.io/gangId",)
    minimum_keys = ("armadaproject.io/gangCardinality",)
