"""What deploy/images.sh asks of an engine; a stand-in writes it down."""

import os
import re
import subprocess
import tomllib
from pathlib import Path

import pytest

from tests.programs.installation import project_extras

ROOT = Path(__file__).parents[3]
EXTRAS = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]


def built(folder: Path, *words: str) -> list[list[str]]:
    """Return the arguments of each build."""
    return [call for call in called(folder, *words) if call[0] == "build"]


def called(folder: Path, *words: str, engine: str = "podman", script: str = "") -> list[list[str]]:
    """Return the arguments of each call of the engine, which runs a script besides."""
    program = folder / engine
    program.write_text(f'#!/bin/sh\nprintf "%s\\t" "$@" >> "$0.log"; echo >> "$0.log"\n{script}\n')
    program.chmod(0o755)
    env = os.environ | {"PATH": f"{folder}:{os.environ['PATH']}"}
    argv = [ROOT / "deploy/images.sh", "--engine", engine, *words]
    done = subprocess.run(argv, env=env, check=False, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return [line.removesuffix("\t").split("\t") for line in (folder / f"{engine}.log").read_text().splitlines()]


def test_newer_engines_get_one_date(tmp_path: Path) -> None:
    """buildah from 1.41 on and podman from 5.6 on take SOURCE_DATE_EPOCH for a date, and refuse a second one."""
    refuses = """case "$*" in build*--timestamp*) [ -z "$SOURCE_DATE_EPOCH" ] || exit 125 ;; esac"""
    [arguments] = called(tmp_path, "scheduler", script=refuses)
    assert not [word for word in arguments if word.startswith("SOURCE_DATE_EPOCH=")], "an argument counts as well"
    assert f"CREATED={arguments[arguments.index('--timestamp') + 1]}" in arguments, "the parts list has the date"


def test_docker_pushes_and_saves_what_it_has_built(tmp_path: Path) -> None:
    """What goes straight into a registry is not in docker's store."""
    name = "example.org/gpu/muster-scheduler:1"
    (tmp_path / "out").mkdir()
    parts = 'case "$1" in cp) echo > "$3" ;; save) echo > "$3" ;; esac'
    words = ("--registry", "example.org/gpu", "--tag", "1", "--push", "--output", str(tmp_path / "out"), "scheduler")
    calls = called(tmp_path, *words, engine="docker", script=parts)
    assert [call[:1] + call[-1:] for call in calls[1:3]] == [["save", name], ["push", name]]
    assert "--load" in calls[0] and "--push" not in calls[0]


@pytest.mark.parametrize(
    ("target", "extra"),
    [("scheduler", "scheduler"), ("driver", "driver"), ("gateway", "gateway"), ("simulator", "sim")],
)
def test_each_image_has_the_packages_of_its_program(tmp_path: Path, target: str, extra: str) -> None:
    [arguments] = built(tmp_path, "--registry", "example.org/gpu", "--tag", "1", target)
    assert arguments[arguments.index("--target") + 1] == target
    [lock] = [word.removeprefix("LOCK=") for word in arguments if word.startswith("LOCK=")]
    locked = (ROOT / f"requirements/{lock}.txt").read_text()
    for package in EXTRAS[extra]:
        assert re.search(rf"(?m)^{re.split('[>=<]', package)[0]}==", locked), package


def test_all_platforms_are_pushed(tmp_path: Path) -> None:
    """`push` takes the image of this machine's platform only, and a build adds to the list of an earlier one."""
    name = "example.org/gpu/muster-scheduler:1"
    words = ("--registry", "example.org/gpu", "--tag", "1", "--platform", "linux/amd64,linux/arm64", "--push")
    calls = called(tmp_path, *words, "scheduler")
    assert calls[0] == ["manifest", "rm", name] and calls[1][0] == "build"
    assert calls[2:] == [["manifest", "push", "--all", name, f"docker://{name}"]]


@pytest.mark.parametrize(
    ("registry", "name"),
    [
        ((), "docker.io/library/muster-scheduler:1"),
        (("--registry", "team"), "docker.io/team/muster-scheduler:1"),
        (("--registry", "localhost:5000"), "localhost:5000/muster-scheduler:1"),
        (("--registry", "example.org/gpu"), "example.org/gpu/muster-scheduler:1"),
    ],
)
def test_an_archive_has_the_name_by_which_a_kubelet_asks(tmp_path: Path, registry: tuple[str, ...], name: str) -> None:
    """What the engine gets is a stand-in's work, so no archive is made, and the script ends with the missing checksums."""
    engine = tmp_path / "podman"
    engine.write_text('#!/bin/sh\n[ "$1" != push ] || { echo "$3" > "$0.pushed"; touch "${3#oci-archive:}"; }\n')
    engine.chmod(0o755)
    words = ("--engine", str(engine), "--tag", "1", "--output", str(tmp_path / "out"), *registry, "scheduler")
    subprocess.run([ROOT / "deploy/images.sh", *words], check=False, capture_output=True)
    assert (tmp_path / "podman.pushed").read_text().strip().endswith(f"/muster-scheduler.tar:{name}")


def test_one_recipe_makes_all_environments() -> None:
    text = (ROOT / "deploy/Containerfile").read_text()
    assert len(re.findall(r"--require-hashes --only-binary", text)) == 1
    assert len(re.findall(r"COPY --from=required /opt/muster /opt/muster", text)) == text.count("\nENTRYPOINT ")


@pytest.mark.external
@pytest.mark.parametrize("lock", ["scheduler", "driver", "gateway", "sim", "build"])
def test_every_locked_package_has_a_wheel_for_arm64(lock: str, tmp_path: Path) -> None:
    """The recipe compiles nothing, so that one platform's images can be built on the other."""
    options = "--dry-run --quiet --no-deps --require-hashes --only-binary :all: --python-version 3.14"
    platform = ("--python-platform", "aarch64-manylinux_2_36", "--target", str(tmp_path))
    locked = ("--requirement", str(ROOT / f"requirements/{lock}.txt"))
    assert project_extras.uv("pip", "install", *options.split(), *platform, *locked) == ""
