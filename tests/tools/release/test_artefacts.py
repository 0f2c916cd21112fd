"""What a release builds, with the real uv, Helm, krew and kubectl, and a registry on this machine.

The image builder is a mock; tests/deploy/installation_on_nodes has the real images.
"""

import hashlib
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from tests.deploy.installation_on_nodes import registries
from tests.programs.installation.project_extras import PROJECT, ROOT
from tests.testbed import build

pytestmark = pytest.mark.testbed

VERSION = PROJECT["version"]
PROGRAMS = "muster-scheduler", "muster-dra-driver", "muster-gateway", "muster-sim"
ENGINE = """#!/bin/sh
echo "$@" >> "$0.log"
case "$1 $3" in
  "push oci-archive:"*) archive=${3#oci-archive:}; echo "$2" > "${archive%%:*}" ;;
  cp*) echo '{}' > "$3" ;;
esac
"""
GIT = f"""#!/bin/sh
[ "$1" = status ] || exec {shutil.which("git")} "$@"
"""
"""The checkout in which the tests run may have changes."""


def run(*argv, path=(), **variables):
    environment = os.environ | {"PATH": os.pathsep.join(map(str, (*path, os.environ["PATH"])))} | variables
    done = subprocess.run(argv, env=environment, capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done


def script(path, text):
    path.parent.mkdir(exist_ok=True)
    path.write_text(text)
    path.chmod(0o755)


@pytest.fixture(scope="module")
def registry(tmp_path_factory):
    registry = registries.Registry(tmp_path_factory.mktemp("registry"))
    with registry.serving():
        yield registry


@pytest.fixture(scope="module")
def released(tmp_path_factory, registry):
    """The folder of a release that was pushed."""
    folder = tmp_path_factory.mktemp("release")
    script(folder / "bin/podman", ENGINE)
    script(folder / "bin/git", GIT)
    run(
        ROOT / "deploy/release.sh",
        folder / "out",
        path=(folder / "bin", Path(sys.executable).parent, build.binary("helm").parent),
        TAG=f"v{VERSION}",
        REGISTRY=f"{registry.name}/gpu",
        DOWNLOAD_URL="https://downloads.test/muster/",
        SOURCE_URL="https://code.test/muster",
        PUSH="true",
        HELM_PUSH_OPTIONS="--plain-http",
    )
    return folder / "out"


def test_every_file_has_its_checksum(released):
    sums = dict(line.split()[::-1] for line in (released / "SHA256SUMS").read_text().splitlines())
    assert sums.keys() == {path.name for path in released.iterdir()} - {"SHA256SUMS"}
    assert sums.keys() == {
        f"muster_scheduler-{VERSION}-py3-none-any.whl",
        f"muster_scheduler-{VERSION}.tar.gz",
        f"muster-{VERSION}.tgz",
        f"kubectl-muster-{VERSION}.tar.gz",
        "krew.yaml",
        *(f"{program}.{kind}" for program in PROGRAMS for kind in ("tar", "spdx.json")),
    }
    assert sums == {name: hashlib.sha256((released / name).read_bytes()).hexdigest() for name in sums}


def test_images_are_pushed_when_all_are_built(released, registry):
    calls = (released.parent / "bin/podman.log").read_text().splitlines()
    targets = [call.split()[-1] for call in calls if call.startswith("push")]
    assert [target.partition(":")[0] for target in targets[:4]] == ["oci-archive"] * 4
    assert targets[4:] == [f"docker://{registry.name}/gpu/{program}:{VERSION}" for program in PROGRAMS]
    assert "--label org.opencontainers.image.source=https://code.test/muster" in calls[0]


def test_the_pushed_chart_names_the_pushed_images(released, registry, tmp_path):
    chart = f"oci://{registry.name}/gpu/charts/muster", "--version", VERSION, "--plain-http"
    argv = build.binary("helm"), "template", "muster", *chart, "--kube-version", "v1.37.0"
    named = {
        line.split()[-1] for line in run(*argv, HELM_CACHE_HOME=tmp_path).stdout.splitlines() if " image: " in line
    }
    assert named == {f"{registry.name}/gpu/{program}:{VERSION}" for program in PROGRAMS[:2]}


@pytest.mark.parametrize("installer", ["uv", "pip"])
def test_krew_installs_a_plugin_that_works(released, tmp_path, installer):
    [platform] = yaml.safe_load((released / "krew.yaml").read_text())["spec"]["platforms"]
    archive = released / f"kubectl-muster-{VERSION}.tar.gz"
    assert platform["uri"] == f"https://downloads.test/muster/{archive.name}"
    root, tools = tmp_path / "krew home", tmp_path / "tools"
    script(tools / "uv", f'#!/bin/sh\nexec "{build.uv()}" "$@"\n' if installer == "uv" else "#!/bin/sh\nexit 127\n")
    (tools / "python3").symlink_to(Path(sys.executable).resolve())
    settings = {"path": (root / "bin", tools), "KREW_ROOT": root, "KREW_NO_UPGRADE_CHECK": "1"}
    run(build.binary("krew"), "install", f"--manifest={released / 'krew.yaml'}", f"--archive={archive}", **settings)

    first = run(build.kubectl(), "muster", "--version", **settings)
    assert first.stdout == f"kubectl-muster, version {VERSION}\n" and "installing" in first.stderr
    status = {"allocatable": {"nvidia.com/gpu": "8", "cpu": "64", "memory": "512Gi", "pods": "110"}}
    status["conditions"] = [{"type": "Ready", "status": "True"}]
    node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "a", "uid": "a"}, "spec": {}, "status": status}
    (tmp_path / "dump.json").write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": [node]}))
    later = run(build.kubectl(), "muster", "assess", "-f", tmp_path / "dump.json", "-o", "json", **settings)
    assert json.loads(later.stdout)["gpus"]["total"] == 8 and "installing" not in later.stderr

    (root / "index/default/.git").mkdir(parents=True)  # krew uninstalls nothing before it has an index
    run(build.binary("krew"), "uninstall", "muster", **settings)
    assert not [path for path in root.rglob("*") if not path.is_dir()]
