"""What the driver discovers on real servers."""

from pathlib import Path

import pytest

from tests.support.real_servers import INDISTINGUISHABLE, SERVERS

HOST_PORTS = {
    name: [port.name for port in server.ports if not port.is_rail and name not in INDISTINGUISHABLE]
    for name, server in SERVERS.items()
}


@pytest.mark.parametrize("name", SERVERS)
def test_discovery_finds_the_place_and_the_network_of_each_port(name: str, tmp_path: Path) -> None:
    real, found = SERVERS[name].topology(), SERVERS[name].discover(tmp_path).topology

    def distances(machine):
        return {
            nic.name: [machine.gpu_nic_distance(gpu.index, nic.index) for gpu in machine.gpus] for nic in machine.nics
        }

    assert distances(found) == distances(real)
    assert [nic.name for nic in found.nics if nic.network == "host"] == sorted(HOST_PORTS[name])
    assert found.nvlink_count_matrix() == real.nvlink_count_matrix()
