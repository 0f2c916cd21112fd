"""The examples of docs/reference/python.md run, also those of the last release, and print what the page shows."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from scheduler.core.placement import scorings
from tests.released import stored

PAGES = {"today": Path(__file__).parents[2] / "docs/reference/python.md", "released": stored.LATEST / "python.txt"}


@pytest.mark.parametrize("page", PAGES)
def test_the_examples_print_what_the_page_shows(page: str, tmp_path: Path) -> None:
    def blocks(language: str) -> list[str]:
        return re.findall(rf"^```{language}\n(.*?)^```$", PAGES[page].read_text(encoding="utf-8"), re.M | re.S)

    assert len(blocks("python")) == len(blocks("text")) > 0
    command = [sys.executable, "-W", "error", "-c", "\n".join(blocks("python"))]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert (done.stderr, done.stdout) == ("", "".join(blocks("text")))


def test_an_added_rule_does_not_replace_a_built_in_one() -> None:
    with pytest.raises(ValueError, match="best-fit is built in"):
        scorings.add_rule("best-fit", scorings.RULES["first-fit"])
