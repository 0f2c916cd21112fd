"""What `deploy/images.sh` needs to build images here: a base of Debian packages with conda-forge's Python, and a store of layers.

Both stay in the user's cache folder, so equal recipes are built once. There is no daemon, and no registry beyond this
machine.
"""

import contextlib
import os
import shutil
import subprocess
from collections.abc import Iterator
from concurrent import futures
from pathlib import Path

import pytest

from tests.deploy.installation_on_nodes import gangs, manuals
from tests.testbed import build, clusters, versions
from tests.testbed.parts import image, node

PROJECT = manuals.ROOT
BASE = "localhost/debian-python:trixie-3.14"
BASE_OF_THE_RECIPE = "localhost/python:3.14-slim"
"""Found here before any registry is asked for `python:3.14-slim`."""
BASE_RECIPE = """FROM scratch
ADD debian.tar /
COPY python /usr/local
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin LANG=C.UTF-8 SSL_CERT_FILE=/etc/ssl/certs/ca-certificates.crt
"""
"""As in the official image, Python is in /usr/local and trusts the system's CAs. Debian's own Python is older."""
GO_OF_THE_RECIPE = "localhost/golang:1.27"
GO_RECIPE = f"""FROM {BASE}
RUN apt-get update -qq && apt-get install -qq --no-install-recommends gcc libc6-dev && rm -rf /var/lib/apt/lists/*
COPY . /usr/local/go
ENV PATH=/usr/local/go/bin:/usr/sbin:/usr/bin:/sbin:/bin GOTOOLCHAIN=local
"""
"""Stands in for `golang:1.27`, with the testbed's Go."""
ROOM = 6 << 30
"""Bytes that the layers of all builds may take; a build whose requirements changed adds 800 MB."""

STORAGE = """[storage]
driver = "overlay"
graphroot = "{folder}/store"
runroot = "{folder}/run"
"""

REGISTRIES = """unqualified-search-registries = ["docker.io"]
[[registry]]
location = "{name}"
insecure = true
"""


NO_SOURCES = (
    "Could not connect",
    "Connection refused",
    "Failed to establish a new connection",
    "No matching distribution found",
    "Temporary failure",
    "Could not resolve",
    "timed out",
)
"""What builders say where no package index or mirror answers."""


def require() -> None:
    """Skip where this machine can't build images, with the remedy as reason; where that is required, fail."""
    if os.geteuid():
        _end("images are built as root")
    if shutil.which("micromamba") is None:
        _end("no images can be built here: install micromamba, which provides the base image's Python")
    if missing := [name for name in ("buildah", "mmdebstrap") if shutil.which(name) is None]:
        _end(f"no images can be built here: apt-get install --no-install-recommends {' '.join(missing)}")


@contextlib.contextmanager
def with_sources() -> Iterator[None]:
    """Take a build that finds no package index for a machine that can't build."""
    try:
        yield
    except (AssertionError, build.CannotBuild) as error:
        if any(sign in str(error) for sign in NO_SOURCES):
            _end(f"no package index answers: {str(error).strip().splitlines()[-1]}")
        raise


def _end(reason: str) -> None:
    (pytest.fail if os.environ.get("MUSTER_INSTALLATION_REQUIRED") else pytest.skip)(reason)


def folder() -> Path:
    """Return where base, layers and archives are kept."""
    kept = versions.cache() / "images"
    kept.mkdir(parents=True, exist_ok=True)
    return kept


def environment(report: build.Report, registry: str = "") -> dict[str, str]:
    """Make layer store and base image where they are missing, and return the variables for the builders.

    Whoever builds holds `build.alone(folder() / "store", ...)` meanwhile.
    """
    kept = folder()
    settings, registries = kept / "storage.conf", kept / "registries.conf"
    settings.write_text(STORAGE.format(folder=kept))
    registries.write_text(REGISTRIES.format(name=registry or "127.0.0.1"))
    variables = {
        "CONTAINERS_STORAGE_CONF": str(settings),
        "CONTAINERS_REGISTRIES_CONF": str(registries),
        # One time for all files: an image with the same content has the same digest, whatever the commit.
        "SOURCE_DATE_EPOCH": "1765000000",
        # The build sees the machine's authorities, for a package index behind a proxy; they don't get into the image.
        "BUILD_OPTIONS": "--isolation chroot --pull=false -v /etc/ssl/certs:/etc/ssl/certs:ro",
    }
    _base(kept, variables, report)
    _go(kept, variables, report)
    _trim(kept / "store", variables)
    return variables


def load(home: clusters.Cluster, archive: Path, names: tuple[str, ...]) -> None:
    """Put an archive onto all real nodes under full names."""

    def fill(each: node.Node) -> None:
        # Not under the name that is in the archive: containerd would store index and image by one name, and lose both.
        loaded = f"localhost/loaded/{archive.stem}:archive"
        each.load(archive, loaded)
        for name in names:
            each.rename(loaded, name)

    with futures.ThreadPoolExecutor() as pool:
        list(pool.map(fill, home.nodes.values()))


def name_pause(home: clusters.Cluster) -> None:
    """Give the nodes the image of the documentation's examples."""
    for each in home.nodes.values():
        each.rename(image.PAUSE, gangs.PAUSE)


def _trim(store: Path, variables: dict[str, str]) -> None:
    """Empty a store that has grown too large, but for the base image; the next build makes its layers anew."""
    size = subprocess.run(["du", "--summarize", "--block-size=1", store], capture_output=True, text=True, check=False)
    if int(size.stdout.split()[0]) > ROOM:
        run(["buildah", "rmi", "--prune", "--force"], variables)


def _base(kept: Path, variables: dict[str, str], report: build.Report) -> None:
    """Make the base image where the store lacks it."""
    if not has(BASE, variables):
        report("building the base image from Debian packages")
        archive = kept / "debian.tar"
        if not archive.exists():
            packages = "--include=ca-certificates"
            new = kept / "new.tar"
            run(["mmdebstrap", "--variant=minbase", "--mode=root", packages, "trixie", str(new)], variables)
            new.replace(archive)
        shutil.rmtree(kept / "python", ignore_errors=True)
        create = ["micromamba", "create", "--quiet", "--yes", "--override-channels", "--channel", "conda-forge"]
        run([*create, "--prefix", str(kept / "python"), "--relocate-prefix", "/usr/local", "python=3.14"], variables)
        recipe = kept / "Containerfile"
        recipe.write_text(BASE_RECIPE)
        run(["buildah", "bud", "--isolation", "chroot", "-t", BASE, "-f", str(recipe), str(kept)], variables)
    run(["buildah", "tag", BASE, BASE_OF_THE_RECIPE], variables)


def _go(kept: Path, variables: dict[str, str], report: build.Report) -> None:
    """Make the image that builds NVIDIA's hook where the store lacks it."""
    if not has(GO_OF_THE_RECIPE, variables):
        report("building the image with Go")
        root = subprocess.check_output([build.go_command(report), "env", "GOROOT"], text=True).strip()
        recipe = kept / "Containerfile.go"
        recipe.write_text(GO_RECIPE)
        run(["buildah", "bud", "--isolation", "chroot", "-t", GO_OF_THE_RECIPE, "-f", str(recipe), root], variables)


def has(name: str, variables: dict[str, str]) -> bool:
    """Return whether the store has an image."""
    inspect = ["buildah", "inspect", "--type", "image", name]
    return not subprocess.run(inspect, env=os.environ | variables, capture_output=True).returncode


def run(argv: list[str], variables: dict[str, str]) -> None:
    done = subprocess.run(
        argv, env=os.environ | variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False
    )
    if done.returncode:
        raise build.CannotBuild(f"{' '.join(argv)}:\n{done.stdout[-4000:]}")
