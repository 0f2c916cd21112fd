"""What kubectl offers for `kubectl muster` when the tab key is pressed."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from starlette import routing
from starlette.requests import Request
from starlette.responses import JSONResponse, Response

from scheduler.endpoints import server
from tests.endpoints import given
from tests.kubectl import plugin

BIN = Path(sys.executable).parent
PROGRAM = (str(BIN / "kubectl_complete-muster"),)


async def offered(*words: str) -> tuple[list[str], str]:
    """Return the words that are offered for the last one, and what is said of files."""
    said = await plugin.call(*words, program=PROGRAM)
    assert (said.code, said.err) == (0, "")
    *lines, directive = said.out.splitlines()
    return [line.partition("\t")[0] for line in lines], directive


@pytest.mark.parametrize(
    ("words", "expected", "directive"),
    [
        (
            [""],
            [
                "approvals",
                "approve",
                "assess",
                "bypass",
                "calendar",
                "console",
                "decisions",
                "doctor",
                "explain",
                "gangs",
                "history",
                "hold",
                "mcp",
                "mix",
                "priority",
                "queue",
                "release",
                "report",
                "resume",
                "stop",
                "top",
                "topology",
                "usage",
                "whatif",
            ],
            ":4",
        ),
        (["to"], ["top", "topology"], ":4"),
        (["explain", ""], ["gang", "pod"], ":4"),
        (["gangs", "--lim"], ["--limit"], ":4"),
        (["gangs", "-o", ""], ["json", "yaml"], ":4"),
        (["whatif", "-f", ""], [], ":0"),
    ],
)
async def test_commands_and_options_are_offered(words: list[str], expected: list[str], directive: str) -> None:
    assert await offered(*words) == (expected, directive)


async def test_names_of_gangs_are_offered() -> None:
    async def gangs(request: Request) -> Response:
        assert request.query_params["namespace"] == "ml"
        return JSONResponse({"gangs": [{"name": "train"}, {"name": "trial"}, {"name": "eval"}], "by": {"leads": True}})

    face = server.Routes(given.decided, also=(routing.Route("/explain/gangs", gangs),))
    async with given.listening(face) as url:
        assert (await offered("explain", "gang", "-n", "ml", "--server", url, "tr"))[0] == ["train", "trial"]
    assert (await offered("explain", "gang", "-n", "ml", "--server", url, "tr"))[0] == [], "nobody answers any more"


@pytest.mark.parametrize("program", ["muster-scheduler", "muster-sim", "muster-dra-driver"])
def test_the_other_programs_print_their_completion(program: str) -> None:
    variable = f"_{program.upper().replace('-', '_')}_COMPLETE"
    done = subprocess.run(
        [BIN / program], env=os.environ | {variable: "zsh_source"}, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0 and f"#compdef {program}" in done.stdout
