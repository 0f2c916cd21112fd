"""What the driver discovers on real servers."""

from pathlib import Path

import pytest

from tests.support.real_servers import SERVERS


@pytest.mark.parametrize("name", SERVERS)
def test_discovery_finds_each_port_where_it_is_plugged_in(name: str, tmp_path: Path) -> None:
    real, found = SERVERS[name].topology(), SERVERS[name].discover(tmp_path).topology

    def distances(machine):
        return {
            nic.name: [machine.gpu_nic_distance(gpu.index, nic.index) for gpu in machine.gpus] for nic in machine.nics
        }

    assert distances(found) == distances(real)
    assert found.nvlink_count_matrix() == real.nvlink_count_matrix()
