"""The speeds of GPU models, published and stated."""

import pytest

from scheduler.core.model import devices, plugin_resources
from scheduler.core.model.machine_models import gpu_models
from scheduler.core.placement import gpu_speeds
from tests.core.placement import fleets

A100, H100, PCIE, H200 = "A100-SXM4-80GB", "H100-SXM5-80GB", "H100-PCIE-80GB", "H200-SXM-141GB"


def speeds(*models: str | devices.GpuModel, **stated: float) -> list[int]:
    kinds = [gpu_models.catalog_model_or_placeholder(model) if isinstance(model, str) else model for model in models]
    built = {f"n{i:02}": fleets.machine(f"n{i:02}", 2 * bool(kind.name), model=kind) for i, kind in enumerate(kinds)}
    fleet = fleets.fleet(dict.fromkeys(built, ()), built, ())
    return list(gpu_speeds.relative_speed_by_node(fleet, tuple(stated.items())))


def test_published_speeds_are_relative_to_the_fastest_model() -> None:
    assert speeds(A100, H100, PCIE, "plugin:NVIDIA-L4", "Novel", "") == [438, 1000, 676, 105, 0, 0]
    assert speeds(H100, devices.GpuModel("Novel", "Hopper", 1, compute_capability="9.0.0")) == [1000, 1000]
    assert speeds("Novel", "") == [0, 0]
    assert all(speeds(*gpu_models.MODELS))


@pytest.mark.parametrize("name", ["H100", "h100_sxm", H100, "NVIDIA-H100-80GB-HBM3", "nvidia-h100-80gb"])
def test_a_model_can_be_stated_by_any_of_its_names(name: str) -> None:
    assert speeds(A100, H100, f"plugin:{H100}", a100=850, **{name: 1700}) == [500, 1000, 1000]


def test_the_most_specific_name_counts() -> None:
    assert speeds(H100, PCIE, H100=2, H100_PCIe=1) == [1000, 500]


def test_models_that_are_not_stated_keep_their_place_among_the_others() -> None:
    assert speeds(A100, H100, H100=7) == speeds(A100, H100, Absent=7) == speeds(A100, H100)
    a100, pcie, h100, h200 = speeds(A100, PCIE, H100, H200, A100=1, H100_SXM5=9)
    assert a100 < pcie < h100 < h200
    assert speeds(A100, "Novel", H100=1, Novel=2) == [219, 1000]
    assert speeds(A100, "Novel", Novel=2) == [0, 1000]


@pytest.mark.parametrize(("minor", "speed"), [("6", gpu_speeds.PUBLISHED["A40"]), ("", 0), ("x", 0)])
def test_a_device_plugins_unlisted_product_has_the_speed_of_its_generation(minor, speed):
    labels = {"product": "NVIDIA-A10G", "compute.major": "8", "compute.minor": minor}
    model = plugin_resources.gpu_model_from_labels({f"nvidia.com/gpu.{key}": value for key, value in labels.items()})
    assert gpu_speeds.speed_by_gpu_model([model], {}) == {"NVIDIA-A10G": speed}
