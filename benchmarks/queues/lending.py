"""What guarantees cost: three tenants that are busy at different times of day, and borrow from each other.

Each has a third of 192 GPUs, and submits 80 % of its jobs in its own eight hours. No job declares a run time or a limit,
so nothing can backfill what is withheld for an owner. The baseline lends every idle GPU.
"""

import contextlib
import functools
from collections.abc import Iterator
from unittest import mock

import numpy as np

from benchmarks import figure
from scheduler.core.gang import queue_config, tenant_specs
from scheduler.core.model import gangs, requests
from scheduler.core.placement import scorings
from scheduler.inputs import policies
from simulator import outcomes, replay
from simulator.report import figures
from simulator.trace import jobs
from tests.core.placement import fleets

SEEDS = 3
TENANTS = ("asia", "europe", "america")
NOMINAL, DAYS, HOUR = 64, 7, 3600.0
SIZES = {1: 0.2, 4: 0.2, 8: 0.3, 16: 0.15, 32: 0.15}
"""The share of the jobs with each number of GPUs."""

CASES = {"70 % load": (0.7, False), "90 % load": (0.9, False), "90 % load with preemption": (0.9, True)}


def demand(load: float, seed: int) -> jobs.Trace:
    """Draw a week of jobs, with log-normal run times of about three hours on average."""
    rng, gpu_s = np.random.default_rng(seed), load * len(TENANTS) * NOMINAL * DAYS * 24 * HOUR
    count = round(gpu_s / (3 * HOUR * sum(gpus * share for gpus, share in SIZES.items())))
    tenant, shape = rng.integers(3, size=count), rng.choice(len(SIZES), count, p=list(SIZES.values()))
    hour = 8 * tenant + np.where(rng.random(count) < 0.8, rng.uniform(0, 8, count), rng.uniform(8, 24, count))
    run = rng.lognormal(0, 0.8, count)
    roles = [gangs.Role("worker", max(1, gpus // 8), requests.PodRequest(gpus=min(8, gpus))) for gpus in SIZES]
    return jobs.build(
        "shifts",
        [jobs.JobShape(gangs.Gang(f"shape-{row}", (role,))) for row, role in enumerate(roles)],
        names=[f"job-{row}" for row in range(count)],
        submit_s=(24 * rng.integers(DAYS, size=count) + hour % 24) * HOUR,
        duration_s=run * gpu_s / (run * np.array(list(SIZES))[shape]).sum(),
        shape=shape,
        tenant=tenant,
        tenants=TENANTS,
    )


def owners(outcome: outcomes.Outcome) -> np.ndarray:
    """Return which jobs fitted in their tenant's quota when submitted, beside all its running and waiting jobs."""
    trace, at = outcome.trace, outcome.trace.submit_s[:, None]
    there = (trace.submit_s <= at) & (at < outcome.jobs.end_s) & (trace.tenant == trace.tenant[:, None])
    return there @ trace.gpus() <= NOMINAL


def replayed(
    load: float, preempt: bool, seeds: int, borrowing_limit: tenant_specs.Amount | None = None
) -> dict[str, float]:
    """Return the mean utilisation in percent and the waits in minutes, with the default queue and policy."""
    quota = tenant_specs.GpuQuota(nominal=tenant_specs.Amount(NOMINAL), borrowing_limit=borrowing_limit)
    tenants = tuple(tenant_specs.Tenant(name, quotas=(quota,)) for name in TENANTS)
    config = queue_config.QueueConfig("quick", preempt=preempt, least_bandwidth=60, tenants=tenants)
    scoring = scorings.compile_scoring(policies.load("muster"), fleets.racks(8, 8, 8, gpus=8))
    runs = [replay.Replay(demand(load, seed), scoring, config).run() for seed in range(seeds)]
    assert all((each.jobs.state == outcomes.State.FINISHED).all() for each in runs)
    wait, own = np.concatenate([each.jobs.wait_s for each in runs]) / 60, np.concatenate(list(map(owners, runs)))
    return {
        "utilisation": 100 * float(np.mean(list(map(figures.utilisation, runs)))),
        "mean wait of owners": float(wait[own].mean()),
        "p99 of the waits of owners": float(np.percentile(wait[own], 99)),
        "mean wait of all": float(wait.mean()),
    }


def measurements(seeds: int = SEEDS) -> Iterator[tuple[str, figure.Measurement]]:
    """Yield the figures of each case, with the baseline's in their notes."""

    @functools.cache
    def result(case: str, lends_all: bool) -> dict[str, float]:
        baseline = mock.patch(
            "scheduler.core.gang.reservations.nominal_quotas.refresh_reservations", return_value=False
        )
        with baseline if lends_all else contextlib.nullcontext():
            return replayed(*CASES[case], seeds)

    def lost(case: str) -> tuple[float, str]:
        now, before = (result(case, lends_all)["utilisation"] for lends_all in (False, True))
        capped = replayed(*CASES[case], seeds, tenant_specs.Amount(0))["utilisation"]
        return before - now, f"{now:.1f} %; {before:.1f} % if all is lent, {capped:.1f} % if nothing is"

    def wait(case: str, measure: str) -> tuple[float, str]:
        return result(case, False)[measure], f"{result(case, True)[measure]:.1f} if all is lent"

    for case in CASES:
        yield f"utilisation lost: {case}", functools.partial(lost, case)
        for measure in ("mean wait of owners", "p99 of the waits of owners", "mean wait of all"):
            yield f"{measure}: {case}", functools.partial(wait, case, measure)
