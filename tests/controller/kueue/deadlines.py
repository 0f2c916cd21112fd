"""An admitted Workload, and short deadlines for the admission check."""

import functools
import time

import pytest

from scheduler.common.apiserver import client
from scheduler.controller.kueue import check_controller
from scheduler.inputs.objects import kueue
from tests.patience import until
from tests.support import live
from tests.support.fake_kueue import shell, workload_path


@pytest.fixture
def check_time(virtual_time: None, monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the deadlines of the admission check pass in virtual time too."""
    monkeypatch.setattr(check_controller, "Controller", functools.partial(check_controller.Controller, clock=time.time))


async def admitted(home: live.Cluster) -> None:
    conditions = [{"type": name, "status": "True"} for name in ("QuotaReserved", "Admitted")]
    await home.api.patch(workload_path("ring", "status"), {"status": {"conditions": conditions}}, client.MERGE)
    await until(lambda: shell(home).cache.store[kueue.WORKLOADS]["default", "job-ring"].admitted)
