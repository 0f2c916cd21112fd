"""Derives from a trace's job names the templates by which the live scheduler learns run times."""

import polars as pl

from scheduler.common import lazy_imports

with lazy_imports.deferred():  # It imports the readers of pods.
    from scheduler.inputs.workloads import gang_families


def templates_of(names: list[str]) -> list[str]:
    """Return the template of a Job with each name, spelled as Kubernetes requires. A name without letters is only an id.

    >>> templates_of(["train-1", "Train_12_eval", "4711_3", ""])
    ['Job/train', 'Job/train-eval', '', '']
    """
    spelled = pl.Series(names, dtype=pl.String).str.to_lowercase().str.replace_all(r"[\W_]+", "-").str.strip_chars("-")
    distinct = spelled.filter(spelled.str.contains(r"\pL")).unique().to_list()
    known = {name: gang_families.of_name("Job", name) for name in distinct}
    return [known.get(name, "") for name in spelled.to_list()]
