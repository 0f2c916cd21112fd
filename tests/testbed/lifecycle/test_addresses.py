"""A testbed shares the machine's network, so its kubelets must not be open to other machines."""

import json

import psutil
import pytest

from tests.testbed import bodies
from tests.testbed.machine import process


@pytest.mark.regression
def test_a_node_listens_on_loopback_only_and_still_serves_logs_and_metrics(real_nodes, space):
    for node in real_nodes.nodes.values():
        programs = [*node.processes("kubelet"), *node.processes("containerd")]
        sockets = [each for program in programs for each in program.net_connections()]
        listening = {each.laddr for each in sockets if each.status == psutil.CONN_LISTEN}
        assert node.port in {each.port for each in listening} and {each.ip for each in listening} == {"127.0.0.1"}
        assert f'kubelet_node_name{{node="{node.name}"}}' in node.metrics()
    space.kubectl("create", "-f", "-", stdin=json.dumps(bodies.pod("talks", node="real-1")))
    assert any(space.kubectl("logs", "talks", check=False) for _ in process.until(20))
