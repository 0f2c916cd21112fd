"""`make docs` builds the site, and a dead link stops it."""

import subprocess

import pytest

from tools.manual import site, sources

pytestmark = pytest.mark.external  # installs Zensical and Mermaid


def test_the_site_has_every_page_and_refuses_dead_links(tmp_path, capfd):
    """One test, because a second worker would install the generator into the same folder."""
    assert subprocess.run(["make", "--no-print-directory", "docs"], cwd=sources.ROOT, check=False).returncode == 0
    built = sources.ROOT / "build/site"
    home = (built / "index.html").read_text()
    for page in (sources.ROOT / "docs").rglob("*.md"):
        address = page.relative_to(sources.ROOT).as_posix().removesuffix(".md").removesuffix("/README")
        assert f'{address}/"' in home, f"{address} is not in the navigation"
    assert "reasons/#gpustooscattered" in (built / "search.json").read_text()

    (tmp_path / "docs").mkdir()
    (tmp_path / "README.md").write_text("# Home\n")
    for link, kind in (("missing.md", "page"), ("../README.md#missing", "anchor")):
        (tmp_path / "docs/page.md").write_text(f"# Page\n\nA [link]({link}).\n")
        capfd.readouterr()
        assert site.build(tmp_path, tmp_path / "build") != 0
        assert f"{kind} does not exist" in capfd.readouterr().err
