"""`make setup` gets the Python of `.python-version` by itself. Mocks stand for the programs that would download it."""

import shutil
import subprocess
from pathlib import Path

import pytest

SCRIPT = Path(__file__).parents[3] / "tools/setup.sh"
DOWNLOAD = 'mkdir -p "$1/bin"; printf "#!/bin/sh\\necho Python 3.99.0\\n" > "$1/bin/python3.99"; chmod +x "$1/bin/"*'
MOCKS = {
    "micromamba": 'echo "micromamba $*" >> calls; [ -z "$NO_CONDA" ] && download "$5"',
    "uv": 'echo "uv $*" >> calls; [ "$1" != python ] || { [ -z "$NO_GITHUB" ] && download "$5/cpython"; }',
    "download": DOWNLOAD,
}


def set_up(folder, **variables):
    """Run the script on a machine that has only the mocks, and return its result with their calls."""
    programs = folder / "bin"
    if not programs.exists():
        programs.mkdir()
        for name in ("mkdir", "chmod", "rm"):
            (programs / name).symlink_to(shutil.which(name))
        for name, script in MOCKS.items():
            (programs / name).write_text(f"#!/bin/sh\n{script}\n")
            (programs / name).chmod(0o755)
    (folder / ".python-version").write_text("3.99\n")
    (folder / "calls").write_text("")
    environment = {"PATH": str(programs), "XDG_CACHE_HOME": str(folder), "UV": "uv", **variables}
    command = [shutil.which("bash"), SCRIPT, "venv", "lock.txt"]
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    return done, (folder / "calls").read_text().splitlines()


@pytest.mark.parametrize(("variables", "source"), [({}, "conda"), ({"NO_CONDA": "1"}, "cpython")])
def test_a_missing_python_is_downloaded_once(tmp_path, variables, source):
    creation = f"uv venv --quiet --python {tmp_path}/muster/python/{source}/bin/python3.99 venv"
    done, calls = set_up(tmp_path, **variables)
    assert done.returncode == 0 and creation in calls, done.stderr
    done, calls = set_up(tmp_path, **variables)
    assert done.returncode == 0 and calls[0] == creation


def test_a_failed_download_names_the_remedy(tmp_path):
    done, _ = set_up(tmp_path, NO_CONDA="1", NO_GITHUB="1")
    assert done.returncode == 1 and "set PYTHON=/path/to/python3.99" in done.stderr
