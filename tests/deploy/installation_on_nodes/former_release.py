"""The released commits, from the project's history: their files, and their programs as one image.

The first had no recipe for the scheduler's image; this one follows what it had for the driver's. The later ones use it too,
because their own recipe takes several times as long.
"""

from __future__ import annotations

import hashlib
import io
import os
import subprocess
import tarfile
from pathlib import Path

from tests.deploy.installation_on_nodes import images
from tests.testbed import build

FIRST, SECOND, THIRD, FOURTH, FIFTH, SIXTH = "119687d", "f5088670", "c3e72acf", "458c109b", "9960d510", "63ab2f87"
SEVENTH = "8547f7f9"
VERSIONS = {
    FIRST: "0.1.0",
    SECOND: "0.1.0",
    THIRD: "0.2.0",
    FOURTH: "0.3.0",
    FIFTH: "0.4.0",
    SIXTH: "0.5.0",
    SEVENTH: "0.6.0",
}
"""The tags of the images that their manifests and charts name."""
IMAGE = "localhost/muster-released:former"
RECIPE = f"""FROM {images.BASE}
COPY requirements /src/requirements
ENV PATH=/opt/muster/bin:/usr/sbin:/usr/bin:/sbin:/bin PYTHONDONTWRITEBYTECODE=1
WORKDIR /src
RUN python3 -m venv /opt/muster \\
 && {{install}}
COPY . /src
RUN pip install --no-cache-dir --no-deps /src
# Python 3.13 asks more of an API server's certificate than the testbed's has; the release did not know that yet.
# `ssl.create_default_context` reads the flag of the compiled module.
RUN echo 'import _ssl; _ssl.VERIFY_X509_STRICT = 0' \\
  > "$(python -c 'import site; print(site.getsitepackages()[0])')/lenient.pth"
"""
HOOK_IMAGE = "localhost/muster-released:hook"
WITH_HOOK = f"""COPY --from={HOOK_IMAGE} /out /
RUN cp "$(command -v ldconfig)" /usr/libexec/muster/ldconfig
"""
"""For releases that bring NVIDIA's hook. Their driver would otherwise use the stand-in host's, which makes no links."""
PIP = "pip install --no-cache-dir --require-hashes"
INSTALL = {
    FIRST: f"{PIP} -r requirements/driver.txt -r requirements/scheduler.txt",
    # Their two lock files have different versions of protobuf.
    **dict.fromkeys(
        (SECOND, THIRD, FOURTH, FIFTH, SIXTH, SEVENTH),
        f"{PIP} -r requirements/driver.txt && {PIP} -r requirements/scheduler.txt",
    ),
}


def lacking(commit: str) -> str:
    """Return why the release can't be made here: a copy without history does not have it."""
    known = subprocess.run(["git", "-C", images.PROJECT, "cat-file", "-e", f"{commit}^{{commit}}"], capture_output=True)
    return f"the history has no commit {commit}: git fetch --unshallow" if known.returncode else ""


def unpack(commit: str, folder: Path, *only: str) -> None:
    """Write the files of the release into a folder: all, or those below some paths."""
    argv = ["git", "-C", str(images.PROJECT), "archive", "--format=tar", commit, *only]
    listed = subprocess.run(argv, capture_output=True, check=True).stdout
    with tarfile.open(fileobj=io.BytesIO(listed)) as archive:
        archive.extractall(folder, filter="data")


def archive(commit: str, source: Path, report: build.Report = print) -> Path:
    """Return the archive of the image with both programs, built once."""
    has_hook = (source / "deploy/cdi-hook").exists()
    folder, text = images.folder(), RECIPE.format(install=INSTALL[commit]) + WITH_HOOK * has_hook
    made = folder / f"release-{commit}-{hashlib.sha256(text.encode()).hexdigest()[:16]}.tar"
    if made.exists():
        return made
    with build.alone(folder / "store", report):
        if not made.exists():
            variables = images.environment(report)
            report(f"building the image of commit {commit}")
            if has_hook:
                _build_hook(source, variables)
            recipe = folder / "Containerfile.released"
            recipe.write_text(text)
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
