"""Real containers on a host with NVIDIA's real libraries, and the programs that write and serve their CDI specifications.

Everything is fetched or built once, into the testbed's cache. All mounts and processes of a container are in private
namespaces that end with it. It has no network, no device but the usual ones, and no cgroup.
"""

import contextlib
import json
import os
import platform
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from dra_driver.containers import cdi_hooks, contents, host_files
from tests.deploy.installation_on_nodes import images
from tests.driver import host
from tests.driver.hardware import library, machine, nvidia_files, sysfs
from tests.testbed import build, versions

TRITON = "triton==3.9.0"
NVIDIA = ("libcuda1", "libnvidia-ptxjitcompiler1", "libglx-nvidia0", "libnvidia-glcore")
LIBRARIES = f"usr/lib/{platform.machine()}-linux-gnu"
MODULE = images.PROJECT / "deploy/cdi-hook"
type Edits = dict[str, Any]

PRIVATE = ("unshare", "--mount", "--propagation=private", "--net", "--pid", "--fork", "--kill-child", "--mount-proc")
START = """findmnt --raw --noheadings --output TARGET --types cgroup,cgroup2 | xargs -r -n1 mount -o remount,bind,ro
mount -t overlay -o "lowerdir=$1,upperdir=$PWD/changes,workdir=$PWD/work" muster rootfs
runc --rootless=true --root=state run muster"""
"""With `--rootless`, runc does without the cgroups that it cannot write."""


def cached(name: str, make: Callable[[Path], object]) -> Path:
    """Return a folder of the cache, which `make` fills the first time."""
    folder = versions.cache() / "containers" / name
    with build.alone(folder, print):
        if not folder.exists():
            new = folder.with_name(f"{name}.new")
            shutil.rmtree(new, ignore_errors=True)
            new.mkdir()
            make(new)
            new.rename(folder)
    return folder


def run(*argv: object, **more: Any) -> str:
    done = subprocess.run(list(map(str, argv)), capture_output=True, text=True, check=False, **more)
    assert done.returncode == 0, f"{argv}: {done.stdout[-2000:]}{done.stderr[-2000:]}"
    return done.stdout.strip()


def install_programs() -> None:
    """Install runc, which Kubernetes nodes have, and the builders of images, if they are missing."""
    if missing := [name for name in ("runc", "buildah", "mmdebstrap") if not shutil.which(name)]:
        run("apt-get", "install", "-qq", "--no-install-recommends", *missing)


def nvidia(branch: int) -> Path:
    """Return the folder in which NVIDIA's libraries of a branch are unpacked."""

    def make(folder: Path) -> None:
        for package in nvidia_files.download(
            nvidia_files.SUITES[branch], NVIDIA if branch == 550 else NVIDIA[:1], folder
        ):
            run("dpkg-deb", "-x", package, folder)
            package.unlink()

    return cached(f"nvidia-{branch}", make)


def mesa() -> Path:
    """Return the folder with Debian's package of Mesa's GLX library."""
    return cached("mesa", lambda folder: nvidia_files.download("trixie", ["libglx-mesa0"], folder))


def triton() -> Path:
    """Return the folder in which Triton is installed for the image's Python."""
    install = ("pip", "install", "--quiet", "--no-deps", "--python-version=3.14", "--python", sys.executable, TRITON)
    return cached(TRITON, lambda folder: run(build.uv(), *install, "--target", folder))


def toolkit() -> Path:
    """Return `nvidia-ctk`, of the release whose hook the image has."""

    def make(folder: Path) -> None:
        for file in MODULE.iterdir():
            shutil.copy(file, folder)
        package = "github.com/NVIDIA/nvidia-container-toolkit/cmd/nvidia-ctk"
        variables = {**build.go_environment(), "CGO_ENABLED": "1", "CGO_CFLAGS": "-w"}
        run(
            build.go_command(),
            "build",
            "-mod=mod",
            "-gcflags=all=-N -l -dwarf=false",
            package,
            cwd=folder,
            env=variables,
        )

    return cached(build.Source("toolkit", files=(MODULE / "go.mod",)).folder().name, make) / "nvidia-ctk"


def bundle() -> Path:
    """Return a copy of the hook's folder in the driver's image."""

    def make(folder: Path) -> None:
        with build.alone(images.folder() / "store", print):
            variables = images.environment(print)
            images.run(
                [str(images.PROJECT / "deploy/images.sh"), "--engine", "buildah", "--tag", "hook", "driver"], variables
            )
            env = os.environ | variables
            container = run("buildah", "from", "--pull-never", "muster-dra-driver:hook", env=env)
            try:
                shutil.copytree(
                    f"{run('buildah', 'mount', container, env=env)}/usr/libexec/muster", folder, dirs_exist_ok=True
                )
            finally:
                run("buildah", "rm", container, env=env)

    recipe = (MODULE / "go.mod", images.PROJECT / "deploy/Containerfile")
    return cached(build.Source("hook", files=recipe).folder().name, make)


def image() -> Path:
    """Return the files of a Debian image with Python."""

    def make(folder: Path) -> None:
        run("tar", "-xf", images.folder() / "debian.tar", "-C", folder)
        run("cp", "-aT", images.folder() / "python", folder / "usr/local")

    bundle()  # its build leaves both
    return cached("debian-python", make)


class Host:
    """A machine with branch 550 as Ubuntu's packages lay it out. Only NVML is the mock, for `nvidia-ctk` to find GPUs."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.root = folder, folder / "root"
        built = host.machine("hgx-h100")
        sysfs.render(built, self.root)
        self.state = machine.render(built, folder)
        for name in (*sysfs.LIBRARIES, sysfs.HOOK, sysfs.SOCKET, "proc/driver/nvidia/version"):
            (self.root / name).unlink()
        real = [file for file in nvidia(550).rglob("*.so.550.*") if not file.is_symlink()]
        self.release = real[0].name.partition(".so.")[2]
        for file in real:
            shutil.copy(file, self.root / LIBRARIES)
        shutil.copy(library.folder(550) / library.NAME, self.root / LIBRARIES / f"libnvidia-ml.so.{self.release}")
        (self.root / "etc").mkdir(exist_ok=True)
        run(bundle() / cdi_hooks.LDCONFIG, "-r", self.root, f"/{LIBRARIES}")

    def muster(self, *, hook: bool) -> Edits:
        """Return the edits of a claim with a GPU, from a driver with its image's hook or with none at all."""
        bundled = cdi_hooks.Bundled(bundle(), self.folder / "plugins/bin") if hook else None
        if bundled:
            bundled.install(replace=True)
        return contents.of_gpus(host_files.HostFiles(self.root, str(self.root), "/", bundled), self.release).to_dict()

    def nvidia_ctk(self) -> Edits:
        """Return the edits that the toolkit gives every container."""
        options = {"driver-root": self.root, "nvidia-cdi-hook-path": bundle() / cdi_hooks.NAME, "format": "json"}
        command = (toolkit(), "cdi", "generate", *(f"--{name}={value}" for name, value in options.items()))
        return json.loads(run(*command, env=os.environ | {"MUSTER_NVML_STATE": str(self.state)}))["containerEdits"]


@contextlib.contextmanager
def rootfs() -> Iterator[Path]:
    """Yield the folder with what differs from the image, which lasts from one container to the next."""
    with tempfile.TemporaryDirectory(prefix="muster-") as name:
        for part in ("rootfs", "changes", "work"):
            Path(name, part).mkdir()
        yield Path(name, "changes")


def container(top: Path, edits: Edits, script: str, env: tuple[str, ...] = (), *, read_only: bool = False) -> str:
    """Run a script in a container, and return its output."""
    folder = top.parent
    (folder / "config.json").unlink(missing_ok=True)
    run("runc", "spec", cwd=folder)
    spec = json.loads((folder / "config.json").read_text())
    process, rights = spec["process"], ["CAP_CHOWN", "CAP_DAC_OVERRIDE", "CAP_FOWNER"]
    process |= {"terminal": False, "args": ["sh", "-ec", script], "env": [*process["env"], *env, *edits.get("env", ())]}
    process["capabilities"] = dict.fromkeys(("bounding", "effective", "permitted"), rights)
    del spec["linux"]["resources"]
    spec["mounts"] = [each for each in spec["mounts"] if not each["destination"].startswith("/sys")]
    spec["root"] = {"path": str(folder / "rootfs"), "readonly": read_only}
    given = (
        {"hostPath": str(path), "containerPath": f"/opt/{name}"}
        for name, path in (("mesa", mesa()), ("triton", triton()))
    )
    spec["mounts"] += [
        {
            "source": each["hostPath"],
            "destination": each["containerPath"],
            "options": each.get("options", ["ro", "rbind"]),
        }
        for each in (*given, *edits.get("mounts", ()))
    ]
    hooks = [{key: value for key, value in each.items() if key != "hookName"} for each in edits.get("hooks", ())]
    spec["hooks"] = {"createContainer": hooks}
    (folder / "config.json").write_text(json.dumps(spec))
    return run(*PRIVATE, "sh", "-ec", START, "sh", image(), cwd=folder, stdin=subprocess.DEVNULL)
