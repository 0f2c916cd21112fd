"""The same programs in real containers with NVIDIA's real libraries: under Muster's specification and `nvidia-ctk`'s."""

import shutil

import pytest

from tests.driver.containers import real_containers
from tests.driver.containers.real_containers import LIBRARIES, container

pytestmark = [pytest.mark.external, pytest.mark.timeout(3600)]

INSTALL_MESA = "dpkg --force-depends --install /opt/mesa/*.deb > /dev/null 2>&1"
LOADED = """python3 -c "
import ctypes, os
ctypes.CDLL('{name}')
version = ctypes.c_int()
ctypes.CDLL('{name}').cuDriverGetVersion(ctypes.byref(version))
print(version.value)"
"""
TRITON = """PYTHONPATH=/opt/triton python3 -c "
from triton.backends.nvidia import driver
print(open(driver.libcuda_dirs()[0] + '/libcuda.so.1', 'rb').seek(0, 2))"
"""
CUDA_IMAGE = ("LD_LIBRARY_PATH=/usr/local/nvidia/lib:/usr/local/nvidia/lib64",)
"""What NVIDIA's and PyTorch's images set."""
OF_550, OF_535 = "12040", "12020"


@pytest.fixture(scope="module")
def host(tmp_path_factory):
    real_containers.install_programs()
    return real_containers.Host(tmp_path_factory.mktemp("host"))


@pytest.fixture(scope="module")
def specifications(host):
    return {"nvidia-ctk": host.nvidia_ctk(), "image": host.muster(hook=True), "pip": host.muster(hook=False)}


def outputs(specifications, script, prepare=lambda top: None, names=("nvidia-ctk", "image", "pip"), **more):
    """Return the one output that a script has under all specifications."""
    said = {}
    for name in names:
        with real_containers.rootfs() as top:
            prepare(top)
            said[name] = container(top, specifications[name], script, **more)
    assert len(set(said.values())) == 1, said
    return said[names[0]]


def test_mesas_package_installs(specifications):
    script = f"{INSTALL_MESA}; dpkg --verify libglx-mesa0; readlink /{LIBRARIES}/libGLX_indirect.so.0"
    assert outputs(specifications, script) == "libGLX_mesa.so.0"


def test_the_mesa_of_an_image_stays_intact(specifications):
    script = "dpkg --verify libglx-mesa0; echo verified"
    assert outputs(specifications, script, lambda top: container(top, {}, INSTALL_MESA)) == "verified"


def test_triton_finds_the_hosts_cuda(specifications, host):
    size = str((host.root / LIBRARIES / "libcuda.so.1").stat().st_size)
    assert outputs(specifications, TRITON, names=("nvidia-ctk", "image")) == size
    assert outputs(specifications, TRITON, env=CUDA_IMAGE) == size


def with_older_cuda(top):
    """As the Dockerfiles of vLLM's users do, with the library for forward compatibility."""
    (older,) = (file for file in real_containers.nvidia(535).rglob("libcuda.so.535.*") if not file.is_symlink())
    (top / "usr/local/cuda/compat").mkdir(parents=True)
    shutil.copy(older, top / "usr/local/cuda/compat")
    assert container(top, {}, f"ldconfig /usr/local/cuda/compat; {LOADED.format(name='libcuda.so.1')}") == OF_535


def test_an_image_with_an_older_cuda_loads_the_hosts(specifications):
    script = LOADED.format(name="libcuda.so.1")
    assert outputs(specifications, script, with_older_cuda, names=("nvidia-ctk", "image")) == OF_550
    assert outputs(specifications, script, with_older_cuda, env=CUDA_IMAGE) == OF_550


def test_a_container_with_a_read_only_root_loads_the_name_for_linkers(specifications):
    assert outputs(specifications, LOADED.format(name="libcuda.so"), read_only=True) == OF_550


def test_a_script_may_link_cuda_again(specifications):
    script = f"cd /{LIBRARIES}; ln -sf libcuda.so.1 libcuda.so; ldconfig; {LOADED.format(name='libcuda.so')}"
    assert outputs(specifications, script, names=("nvidia-ctk", "image")) == OF_550


def test_each_library_is_mounted_once(specifications):
    def libraries(name):
        return sorted(each["hostPath"] for each in specifications[name]["mounts"] if ".so." in each["hostPath"])

    assert libraries("image") == libraries("nvidia-ctk")
