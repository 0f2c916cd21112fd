"""The last release, from the project's history: its files, and its programs as one image.

The recipe of this image is not the release's own, which takes several times as long.
"""

import hashlib
import io
import os
import subprocess
import tarfile
from pathlib import Path

from tests.deploy.installation_on_nodes import images
from tests.testbed import build

COMMIT, VERSION = "5ae202fef", "0.8.0"
IMAGE, HOOK_IMAGE = "localhost/muster-released:former", "localhost/muster-released:hook"
PIP = "pip install --no-cache-dir"
RECIPE = f"""FROM {images.BASE}
COPY requirements /src/requirements
ENV PATH=/opt/muster/bin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin PYTHONDONTWRITEBYTECODE=1
WORKDIR /src
RUN python3 -m venv /opt/muster \\
 && {PIP} --require-hashes -r requirements/driver.txt && {PIP} --require-hashes -r requirements/scheduler.txt
COPY . /src
RUN {PIP} --no-deps /src
COPY --from={HOOK_IMAGE} /out /
RUN cp "$(command -v ldconfig)" /usr/libexec/muster/ldconfig
"""
"""Without NVIDIA's hook, the driver would use that of the mock host, which makes no links."""


def lacking(commit: str) -> str:
    """Return why a commit can't be made here: a copy without history does not have it."""
    known = subprocess.run(["git", "-C", images.PROJECT, "cat-file", "-e", f"{commit}^{{commit}}"], capture_output=True)
    return f"the history has no commit {commit}: git fetch --unshallow" if known.returncode else ""


def unpack(commit: str, folder: Path, *only: str) -> None:
    """Write the files of a commit into a folder: all, or those below some paths."""
    argv = ["git", "-C", str(images.PROJECT), "archive", "--format=tar", commit, *only]
    listed = subprocess.run(argv, capture_output=True, check=True).stdout
    with tarfile.open(fileobj=io.BytesIO(listed)) as archive:
        archive.extractall(folder, filter="data")


def archive(source: Path, report: build.Report = print) -> Path:
    """Return the archive of the image with both programs, built once."""
    folder = images.folder()
    made = folder / f"release-{COMMIT}-{hashlib.sha256(RECIPE.encode()).hexdigest()[:16]}.tar"
    if made.exists():
        return made
    with build.alone(folder / "store", report):
        if not made.exists():
            variables = images.environment(report)
            report(f"building the image of release {VERSION}")
            _build_hook(source, variables)
            recipe = folder / "Containerfile.released"
            recipe.write_text(RECIPE)
            options = variables["BUILD_OPTIONS"].split()
            images.run(["buildah", "build", *options, "-t", IMAGE, "-f", str(recipe), str(source)], variables)
            new = made.with_suffix(".new")
            new.unlink(missing_ok=True)
            images.run(["buildah", "push", IMAGE, f"oci-archive:{new}:{IMAGE}"], variables)
            images.run(["buildah", "rmi", IMAGE], variables)
            new.replace(made)
    return made


def _build_hook(source: Path, variables: dict[str, str]) -> None:
    """Build the hook by the release's own recipe. The options are those of `deploy/images.sh`, so its layers are reused."""
    command = ["env", "-u", "SOURCE_DATE_EPOCH", "buildah", "build", "--layers"]
    options = ["--timestamp", variables["SOURCE_DATE_EPOCH"], *variables["BUILD_OPTIONS"].split()]
    if proxy := os.environ.get("GOPROXY"):
        options += ["--build-arg", f"GOPROXY={proxy}"]
    recipe = ["-f", str(source / "deploy/Containerfile"), "--target", "hook"]
    images.run([*command, *options, *recipe, "-t", HOOK_IMAGE, str(source)], variables)
