"""Lets the scheduler forecast starts for a few minutes in every few hours.

A forecast takes seconds of processor time, and an installed scheduler makes thousands in a week. The sampled ones have
the installed budgets of time, so they depend a little on the machine. They are withdrawn after each sample, so that the
checker does not take an outdated one for the scheduler's opinion.
"""

import time
from typing import Any

import pytest

from benchmarks.week import demand
from scheduler.programs.service.replica import forecast_workers, forecasts

EVERY_S = 4 * demand.HOUR_S
APART_S, IN_A_ROW = 300, 2


def install(patched: pytest.MonkeyPatch) -> None:
    inputs = forecasts.Forecasts._present_inputs

    async def ask(_: forecast_workers.Worker, *question: Any) -> forecast_workers.Expectations:
        return forecast_workers.looked(*question) if _is_sampling() else {}

    patched.setattr(forecasts, "REST_S", APART_S)
    patched.setattr(forecasts.Forecasts, "_present_inputs", lambda self: (_is_sampling(), inputs(self)))
    patched.setattr(forecast_workers.Worker, "ask", ask)


def _is_sampling() -> bool:
    return time.time() % EVERY_S < IN_A_ROW * APART_S
