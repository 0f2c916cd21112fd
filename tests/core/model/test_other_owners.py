"""Which extended resources and DRA drivers stand for another owner of a node's accelerators."""

import pytest

from scheduler.core.model import claims, other_owners

ACCELERATORS = """
nvidia.com/gpu nvidia.com/gpu.shared nvidia.com/mig-3g.40gb nvidia.com/mig-1g.10gb.shared nvidia.com/GH100_H100_SXM5_80GB
amd.com/gpu amd.com/cpx_nps4 gpu.intel.com/xe habana.ai/gaudi aws.amazon.com/neuroncore google.com/tpu huawei.com/Ascend910
volcano.sh/vgpu-number example.com/gpu
"""
OTHERS = """
cpu memory hugepages-2Mi muster.dev/gpu muster.dev/scored rdma/hca_shared_devices_a rdma/gpu_rail0 nvidia.com/hostdev
nvidia.com/mlnxnics nvidia.com/gpu0_rdma vpc.amazonaws.com/efa intel.com/sriov_netdevice amd.com/nic
deviceclass.resource.kubernetes.io/gpu.muster.dev
"""


@pytest.mark.parametrize("name", ACCELERATORS.split())
def test_resources_of_accelerators(name):
    assert other_owners.is_gpu_resource(name)


@pytest.mark.parametrize("name", OTHERS.split())
def test_other_resources(name):
    assert not other_owners.is_gpu_resource(name)


@pytest.mark.parametrize("driver", ["gpu.nvidia.com", "gpu.amd.com", "gaudi.intel.com", "tpu.google.com"])
def test_drivers_of_accelerators(driver):
    assert other_owners.is_other_gpu_driver(driver)


@pytest.mark.parametrize("driver", [claims.DRIVER, "compute-domain.nvidia.com", "dra.net", "dra.cpu"])
def test_other_drivers(driver):
    assert not other_owners.is_other_gpu_driver(driver)
