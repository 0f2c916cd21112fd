"""The commands that the project's pages show, run as an administrator runs them."""

import os
import re
import subprocess
from collections.abc import Mapping
from pathlib import Path

from tests.patience import patient
from tests.testbed import build, clusters
from tools import manifests

ROOT = manifests.DEPLOY.parent

VARYING = (
    r"simulated-[0-9a-f]{12}",
    r"\b(\d+m)?\d+ ?s\b( \(x\d+ over \w+\))?",
    r"\b\d+ (min|h)\b",
    r"(?<=; rack )\S+",
)
"""UUIDs, ages, forecasts, and which of several equal racks a message names."""


def commands(page: str, title: str) -> list[str]:
    """Return the commands below a heading of a page, in their order."""
    return [command for block in blocks(page, title, "sh") for command in block.replace("\\\n", "").splitlines()]


def blocks(page: str, title: str, kind: str) -> list[str]:
    """Return the blocks of a language below a heading of a page."""
    return re.findall(rf"^```{kind}\n(.*?)^```$", _section(page, title), re.M | re.S)


def session(page: str, title: str) -> list[tuple[str, str | None]]:
    """Return the commands below a heading, each with its output if a block of text follows it."""
    steps: list[tuple[str, str | None]] = []
    for kind, block in re.findall(r"^```(\w+)\n(.*?)^```$", _section(page, title), re.M | re.S):
        if kind == "sh":
            steps += [(command, None) for command in block.replace("\\\n", "").splitlines()]
        elif kind == "text":
            steps[-1] = steps[-1][0], block
    return steps


def agrees(said: str, shown: str) -> bool:
    """Compare the stable parts of an output with a page, on which a line of three dots stands for omitted lines."""
    said, shown = (" ".join(re.sub("|".join(VARYING), "*", text).split()) for text in (said, shown))
    return re.fullmatch(".*".join(re.escape(part.strip()) for part in shown.split("...")), said) is not None


def _section(page: str, title: str) -> str:
    [section] = re.findall(rf"^#+ {re.escape(title)}\n(.*?)(?=^##|\Z)", (ROOT / page).read_text(), re.M | re.S)
    return str(section)


def run(command: str, home: clusters.Cluster | None = None, folder: Path = ROOT, **variables: str) -> str:
    """Run a command in a folder, with a cluster's kubeconfig if one is given, and return what it printed."""
    programs = {build.kubectl().parent, build.binary("helm").parent}
    environment = os.environ | {"PATH": os.pathsep.join([*map(str, programs), os.environ["PATH"]])} | variables
    if home is not None:
        environment |= {"KUBECONFIG": str(home.kubeconfig)}
    done = subprocess.run(
        ["bash", "-euc", command],
        cwd=folder,
        env=environment,
        capture_output=True,
        text=True,
        timeout=patient(600),
        check=False,
    )
    assert done.returncode == 0, f"{command}\n{done.stdout[-2000:]}{done.stderr[-4000:]}"
    return done.stdout


def filled(command: str, words: Mapping[str, str]) -> str:
    """Put names in the place of the words in capitals that a page leaves to its reader."""
    for word, name in words.items():
        command = re.sub(rf"\b{word}\b", name, command)
    return command
