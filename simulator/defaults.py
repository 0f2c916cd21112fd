"""The default settings of a replay: those of a default installation for Muster, and its own queue for each other scheduler."""

import functools
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace

from scheduler.core.gang import queue_config
from scheduler.core.placement import scoring_policies
from scheduler.inputs import policies
from scheduler.programs.service import config, queue_settings

INSTALLED = replace(queue_settings.of(config.Config()), awaits_pods=False, reservation_s=0.0, offers=())
"""The queue of a scheduler without settings, less what needs real pods or only produces Events."""

PEER_MODE: queue_config.Mode = "skip"
"""Kueue and kube-scheduler start every job that fits, and reserve no nodes."""

RECORDED: Mapping[str, Callable[[queue_config.QueueConfig], object]] = {
    "queue": lambda own: own.mode,
    "least_bandwidth": lambda own: own.least_bandwidth,
    "patience": lambda own: own.patience_s,
    "preempt": lambda own: own.preempt,
    "charge": lambda own: "blocked" if own.charge_blocked_gpus else "requested",
}
"""The options of a result that can differ between its policies."""


def is_peer(policy: scoring_policies.ScoringPolicy) -> bool:
    """Return whether a policy is the built-in model of another scheduler. A user's own policy would run in Muster."""
    name = policy.metadata.name
    return name != policies.DEFAULT and name in policies.names() and policy == policies.load(name)


def run_time(compared: Iterable[scoring_policies.ScoringPolicy]) -> scoring_policies.RunTime:
    """Return how jobs really run under all policies of a comparison: each figure as the first one states it."""
    stated = (policy.spec.run_time for policy in compared)
    return functools.reduce(scoring_policies.RunTime.with_defaults_from, stated, scoring_policies.RunTime())


def queue(
    policy: scoring_policies.ScoringPolicy,
    mode: queue_config.Mode | None = None,
    least_bandwidth: int | None = None,
    patience_s: float | None = None,
    *,
    preempt: bool | None = None,
    charge: str | None = None,
) -> queue_config.QueueConfig:
    """Return the queue of a policy, with the settings that were given.

    Other modes than the installation's model other schedulers, so they have no minimum bandwidth and no patience.
    As installed, neither Kueue nor Slurm preempts, moves jobs, or charges for blocked GPUs.
    """
    mode = mode or (PEER_MODE if is_peer(policy) else INSTALLED.mode)
    base = INSTALLED if mode == INSTALLED.mode else queue_config.QueueConfig(mode)
    is_muster = base is INSTALLED or not (is_peer(policy) or mode == "backfill")
    return replace(
        base,
        preempt=is_muster and INSTALLED.preempt if preempt is None else preempt,
        charge_blocked_gpus=is_muster and INSTALLED.charge_blocked_gpus if charge is None else charge == "blocked",
        evicts_resumable=is_muster,
        move_after_s=INSTALLED.move_after_s,
        least_bandwidth=base.least_bandwidth if least_bandwidth is None else least_bandwidth,
        patience_s=base.patience_s if patience_s is None else patience_s,
    )


def recorded(queues: Mapping[str, queue_config.QueueConfig]) -> dict[str, object]:
    """Return the queues of some policies as a result records them: one value if all agree, else that of each policy."""
    options: dict[str, object] = {}
    for option, read in RECORDED.items():
        values = {name: read(own) for name, own in queues.items()}
        first, *others = dict.fromkeys(values.values())
        if others or first or option == "preempt":
            options[option] = ", ".join(f"{name}: {value}" for name, value in values.items()) if others else first
    for own in queues.values():  # One flag sets each for all policies.
        for setting in ("reservation_idle_percent", "fair_share_after_s"):
            if getattr(own, setting) != getattr(INSTALLED, setting):
                options[setting] = getattr(own, setting)
    return options
