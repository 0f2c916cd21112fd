"""The extended resources and DRA drivers through which other programs provide GPUs and other accelerators.

The scheduler, the DRA driver and `doctor` all recognize another owner of a node's devices by these two lists. They name
accelerators one by one: the same vendors also serve NICs (`nvidia.com/hostdev`, `vpc.amazonaws.com/efa`) and NVLink
domains
(`compute-domain.nvidia.com`), which may share a node with Muster.
"""

import re

GPU_RESOURCES = (
    r"nvidia\.com/(p?gpu|gpumem|gpucores|vgpu)([.-].+)?",  # NVIDIA's plugin with time slices, Kata, HAMi
    r"nvidia\.com/mig-.+",
    r"nvidia\.com/((G[A-Z]|TU|AD)\d{3}|GRID_|NVIDIA_).*",  # passed through to virtual machines
    r"amd\.com/(gpu([._-].+)?|[a-z]px_nps\d)",
    r"gpu\.intel\.com/(i915|xe)",
    r"habana\.ai/(gaudi|goya|greco)",
    r"aws\.amazon\.com/neuron(core|device)?",
    r"google\.com/tpu",
    r"cloud-tpus\.google\.com/.+",
    r"huawei\.com/(Ascend|npu).*",
    r"cambricon\.com/v?mlu.*",
    r"hygon\.com/dcu.*",
    r"tenstorrent\.com/.+",
    r"(xilinx\.com/fpga-|amd\.com/xilinx_).+",
    r"volcano\.sh/v?gpu-.+",
    r"aliyun\.com/gpu-.+",
    r"tencent\.com/vcuda-.+",
    r"(?!muster\.dev/)[^/]+/v?gpu",
)
"""Patterns of the extended resources of device plugins."""

GPU_DRIVERS = (
    r"(?!gpu\.muster\.dev$)v?gpu\..+",  # gpu.nvidia.com, gpu.amd.com, gpu.intel.com
    r"gaudi\.intel\.com",
    r"neuron\.aws\.com",
    r"tpu\.google\.com",
    r"npu\..+",
)
"""Patterns of the names of DRA drivers."""

DEPLOY_PLUGIN = "nvidia.com/gpu.deploy.device-plugin"
DEPLOY_DRIVER = "nvidia.com/gpu.deploy.dra-driver"
"""Node labels by which the GPU Operator runs its device plugin, or NVIDIA's DRA driver.

"true" proves nothing, because it stays so when that part is disabled. "false" is an administrator's decision.
"paused-for-..." is set while the GPU driver is upgraded or MIG is reconfigured.
"""

DEPLOY_MIG_MANAGER = "nvidia.com/gpu.deploy.mig-manager"
"""The node label that enables the GPU Operator's MIG manager, which would reconfigure GPUs that Muster's pods use."""

UPGRADE_MARKER = "nvidia.com/gpu.muster"
"""The resource of which pods on the GPUs of Muster's driver request 0, so that a GPU driver upgrade evicts them.

The GPU Operator looks for names that begin with ``nvidia.com/gpu``, whatever the amount. That name itself would be
subject to LimitRanges, and to the tolerations that an admission plugin adds.
"""

_RESOURCE = re.compile("|".join(GPU_RESOURCES))
_DRIVER = re.compile("|".join(GPU_DRIVERS))


def is_gpu_resource(name: str) -> bool:
    """Return whether an extended resource is a device plugin's GPU or other accelerator, or a part of one."""
    return _RESOURCE.fullmatch(name) is not None


def is_other_gpu_driver(driver: str) -> bool:
    """Return whether a DRA driver of this name serves GPUs or other accelerators and is not Muster's."""
    return _DRIVER.fullmatch(driver) is not None


def disable_component_and_mig_label_args(label: str) -> str:
    """Return the `kubectl label` arguments that disable a GPU Operator component and the MIG manager on a node."""
    return f"{label}=false {DEPLOY_MIG_MANAGER}=false"
