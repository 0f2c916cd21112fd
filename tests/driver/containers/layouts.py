"""Hosts as distributions, the GPU Operator and cloud providers lay them out, with libraries that a linker made.

The places are those of the packages: `libcuda.so.1` is a link where the package or `ldconfig` makes one.
"""

import os
import subprocess
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from tests.driver.hardware import library

RELEASE = "570.158.01"
SONAMES = {
    f"libcuda.so.{RELEASE}": "libcuda.so.1",
    f"libnvidia-ml.so.{RELEASE}": "libnvidia-ml.so.1",
    f"libnvidia-ptxjitcompiler.so.{RELEASE}": "libnvidia-ptxjitcompiler.so.1",
    f"libnvidia-nvvm.so.{RELEASE}": "libnvidia-nvvm.so.4",
    f"libnvidia-gpucomp.so.{RELEASE}": f"libnvidia-gpucomp.so.{RELEASE}",
    "libnvidia-nvvm70.so.4": "libnvidia-nvvm70.so.4",
}
"""The name of each file, and the one that programs ask for."""
NODES = ("nvidiactl", "nvidia-uvm", "nvidia-uvm-tools", "nvidia0")


@dataclass(frozen=True)
class Layout:
    """Where a host keeps the GPU driver; all paths are the host's.

    Attributes
    ----------
    libraries, programs, devices : str
        The folders of the real files.
    links : mapping
        Folders that are links, as the distribution has them.
    hook : str
        The program that writes a container's loader cache; "" if no toolkit is installed.
    """

    libraries: str
    programs: str = "usr/bin"
    devices: str = "dev"
    links: Mapping[str, str] = field(default_factory=dict)
    soname_folder: str = ""
    hook: str = ""
    narrow: str = ""
    listed: str = ""
    """What a file of the loader calls the folder of the libraries."""


OPERATOR = "run/nvidia/driver"
GKE = "home/kubernetes/bin/nvidia"
NIX = "nix/store/abc-nvidia-x11-570.158.01"
SYSROOT = "x86_64-bottlerocket-linux-gnu/sys-root"
GLIBC = "usr/local/glibc"
LAYOUTS = {
    "ubuntu": Layout("usr/lib/x86_64-linux-gnu", links={"lib": "usr/lib"}, hook="usr/bin/nvidia-cdi-hook"),
    "debian": Layout("usr/lib/x86_64-linux-gnu/nvidia/current", soname_folder="usr/lib/x86_64-linux-gnu"),
    "red-hat": Layout("usr/lib64", links={"lib64": "usr/lib64"}, narrow="usr/lib", hook="usr/bin/nvidia-ctk"),
    "rpm-fusion": Layout("usr/lib64/nvidia"),
    "suse": Layout("usr/lib64", narrow="usr/lib"),
    "arch": Layout("usr/lib", links={"usr/lib64": "lib", "lib64": "usr/lib", "bin": "usr/bin"}, narrow="usr/lib32"),
    "nixos": Layout(
        f"{NIX}/lib",
        f"{NIX}/bin",
        links={"run/opengl-driver": f"/{NIX}", "run/current-system/sw": f"/{NIX}"},
        hook=f"{NIX}/bin/nvidia-cdi-hook",
    ),
    "listed-for-the-loader": Layout("opt/vendor/lib", listed="/opt/vendor/lib"),
    **{
        name: Layout(
            f"{SYSROOT}/usr/lib/nvidia/tesla",
            f"{SYSROOT}/usr/libexec/nvidia/tesla/bin",
            links={"usr": f"{SYSROOT}/usr", "lib": f"{SYSROOT}/usr/lib", "lib64": f"{SYSROOT}/usr/lib"},
            listed=f"{top}/usr/lib/nvidia/tesla/",
        )
        for name, top in (("bottlerocket", ""), ("bottlerocket-before-2026", f"/{SYSROOT}"))
    },
    "gpu-operator-ubuntu": Layout(
        f"{OPERATOR}/usr/lib/x86_64-linux-gnu",
        f"{OPERATOR}/usr/bin",
        f"{OPERATOR}/dev",
        links={f"{OPERATOR}/lib": "/usr/lib", f"{OPERATOR}/bin": "/usr/bin"},
        hook="usr/local/nvidia/toolkit/nvidia-cdi-hook",
    ),
    "gpu-operator-red-hat": Layout(f"{OPERATOR}/usr/lib64", f"{OPERATOR}/usr/bin", f"{OPERATOR}/dev"),
    "gke-ubuntu": Layout("opt/nvidia/lib64", "opt/nvidia/bin"),
    "talos-1.9": Layout(f"{GLIBC}/lib", "usr/local/bin"),
    "talos-1.12": Layout(
        f"{GLIBC}/usr/lib", "usr/local/bin", links={f"{GLIBC}/lib": "usr/lib/", f"{GLIBC}/lib64": "usr/lib/"}
    ),
    "talos-1.13": Layout(
        "usr/local/lib",
        "usr/local/bin",
        links={"usr/local/lib64": "lib/", "usr/bin/nvidia-smi": "/usr/local/bin/nvidia-smi"},
        listed="/usr/local/lib",
    ),
    "gke": Layout(f"{GKE}/lib64", f"{GKE}/bin"),
    "gke-with-toolkit": Layout(f"{GKE}/lib64", f"{GKE}/bin", hook=f"{GKE}/toolkit/nvidia-cdi-hook"),
}


def lay_out(root: Path, layout: Layout) -> None:
    """Write a host."""
    for folder in (layout.libraries, layout.programs, layout.devices, "dev", "proc"):
        (root / folder).mkdir(parents=True, exist_ok=True)
    for link, target in layout.links.items():
        (root / link).parent.mkdir(parents=True, exist_ok=True)
        (root / link).symlink_to(target)
    for name, soname in SONAMES.items():
        linked(root / layout.libraries / name, soname)
        if soname != name:
            place = root / (layout.soname_folder or layout.libraries)
            (place / soname).symlink_to(os.path.relpath(root / layout.libraries / name, place))
    if layout.narrow:
        (root / layout.narrow).mkdir(parents=True, exist_ok=True)
        narrow = bytearray((root / layout.libraries / f"libcuda.so.{RELEASE}").read_bytes())
        narrow[4] = 1  # a library of 32 bits
        for name in ("libcuda", "libnvidia-of-32-bits"):
            (root / layout.narrow / f"{name}.so.{RELEASE}").write_bytes(narrow)
    for name in ("nvidia-smi", "nvidia-cuda-mps-control", "nvidia-modprobe"):
        (root / layout.programs / name).write_text("#!/bin/sh\n")
    for name in NODES:
        (root / layout.devices / name).touch()
    if layout.hook:
        (root / layout.hook).parent.mkdir(parents=True, exist_ok=True)
        (root / layout.hook).write_text("#!/bin/sh\n")
    if layout.devices != "dev":
        (root / layout.programs / "sh").touch()  # a driver container has a system around the GPU driver
    if layout.listed:
        (root / "etc/ld.so.conf.d").mkdir(parents=True)
        (root / "etc/ld.so.conf.d/vendor.conf").write_text(f"# vendor\n{layout.listed}\n")


def linked(path: Path, soname: str) -> None:
    """Write a shared library that bears a name."""
    source = path.with_suffix(".c")
    source.write_text(f'const char *muster_name(void) {{ return "{path.name}"; }}\n')
    subprocess.run(
        [*library.compiler(), "-shared", "-fPIC", f"-Wl,-soname,{soname}", "-o", path, source], check=True, timeout=120
    )
    source.unlink()


type Build = Callable[[str], Path]
