"""No job or service fares worse with Muster because working nodes have stale conditions or notices of maintenance."""

import random
import time

import pytest

from scheduler.model import health_signals
from tests.scenarios.differential import cases, node_pools, test_never_worse, test_services
from tests.scenarios.differential.service_controllers import Service

pytestmark = pytest.mark.slow

STALE = (
    {"type": "NetworkingReady", "status": "False", "reason": "IPAMDNotReady"},
    {"type": "AcceleratedHardwareReady", "status": "False", "reason": "DCGMError"},
    {"type": "ReadonlyFilesystem", "status": "True", "reason": "FilesystemIsReadOnly"},
    {"type": "SysLogsXIDError", "status": "True"},
)


def add_signals(monkeypatch, has_condition, has_notice):
    """Give signals to the nodes whose names pass the two tests, also to those that an autoscaler adds."""
    new_node = node_pools.new_node

    def with_signals(name, *arguments, **more):
        node = new_node(name, *arguments, **more)
        if has_condition(name):
            node["status"]["conditions"].append(random.Random(name).choice(STALE))
        if has_notice(name):
            node["metadata"]["labels"]["cloud.google.com/scheduled-maintenance-time"] = str(int(time.time()) + 10_800)
        return node

    monkeypatch.setattr(node_pools, "new_node", with_signals)


def draw_signals(monkeypatch, seed):
    add_signals(
        monkeypatch,
        lambda name: random.Random(f"condition {seed} {name}").random() < 0.3,
        lambda name: random.Random(f"notice {seed} {name}").random() < (0.3, 1.0)[seed % 2],
    )


@pytest.mark.parametrize("seed", [pytest.param(seed, marks=[pytest.mark.proof] * (seed == 1)) for seed in range(10)])
def test_no_job_fares_worse(monkeypatch, seed):
    draw_signals(monkeypatch, seed)
    assert not test_never_worse.worse(cases.of(seed))


@pytest.mark.parametrize("seed", range(6))
def test_no_service_fares_worse(monkeypatch, seed):
    draw_signals(monkeypatch, seed)
    assert not test_services.worse(test_services.case_of(seed))


@pytest.mark.parametrize(("conditions", "notices"), [(["a0"], []), ([], ["a0"])])
def test_the_comparisons_notice_a_hint_that_closes_its_node(monkeypatch, conditions, notices):
    add_signals(monkeypatch, conditions.__contains__, notices.__contains__)
    job = cases.Case("aaa", (cases.Workload("w0", (3,)),))
    service = test_services.Case((Service("chat", 3, 8),), (), (test_services.Change("delete", "chat"),), nodes="aaa")
    assert not test_never_worse.worse(job) and not test_services.worse(service)
    monkeypatch.setattr(health_signals, "BUILT_IN", health_signals.table("strict"))
    assert test_never_worse.worse(job) and test_services.worse(service)
