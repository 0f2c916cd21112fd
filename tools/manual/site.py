"""`make docs`: builds the manual as a site in build/site, and fails on a dead link or anchor.

The pages are copied with their paths in the repository, so a relative link means the same here and on GitHub.
"""

import base64
import hashlib
import json
import os
import shutil
import subprocess
import sys
import tarfile
from collections.abc import Iterable, Sequence
from pathlib import Path

from tools.manual import pages, sources

ZENSICAL = sources.ROOT / "build/docs-venv/bin/zensical"
MERMAID = "11.17.2"
MERMAID_SHA512 = "V6K3C8EBdEsPFZXSKMJe6ppQOENxuHARr9GvHX4hh47lAbhMRD9qf4oEK7LoaRQxULMa80/qt5gHO73aCleBBg=="
SCRIPT = "assets/mermaid.min.js"

MAIN_PATH = (
    "README.md",
    *(f"docs/{name}.md" for name in ("concepts", "quickstart", "adoption", "training", "troubleshooting")),
)
INDEX = "docs/README.md"
FIRST = (
    *(f"docs/guides/{name}.md" for name in ("researchers", "tools", "install", "small-cluster", "operate", "upgrade")),
    *(f"docs/guides/{name}.md" for name in ("devices", "topology", "teams", "kueue", "multikueue")),
    *(f"docs/reference/{name}.md" for name in ("README", *pages.TITLES)),
    "docs/contributing/architecture.md",
)
"""Pages that come first in their section. The others follow by name, so a new page needs no entry."""

type Navigation = Sequence[str | dict[str, str] | dict[str, list[str]]]


def navigation(names: Iterable[str]) -> Navigation:
    """Return the navigation for some pages, each of which appears once.

    >>> navigation(["SECURITY.md", "docs/guides/a.md", "docs/guides/install.md", "README.md"])
    [{'Home': 'README.md'}, {'Guides': ['docs/guides/install.md', 'docs/guides/a.md']}, {'Project': ['SECURITY.md']}]
    """
    top = (MAIN_PATH[0], INDEX, *MAIN_PATH[1:])
    order = (*top, *FIRST)
    ranked = sorted(
        names, key=lambda name: (order.index(name) if name in order else len(order), name.removesuffix(".md"))
    )
    folders = {
        "docs/guides": "Guides",
        "docs/reference": "Reference",
        "": "Project",
        "docs/changelog": "Earlier releases",
        "docs/contributing/adr": "Design decisions",
    }
    sections: dict[str, list[str]] = {title: [] for title in folders.values()}
    for name in ranked:
        if name not in top:
            sections[folders.get(name.rpartition("/")[0], "Project")].append(name)
    main = [{"Home": name} if name == "README.md" else name for name in ranked if name in top]
    return [*main, *({title: own} for title, own in sections.items() if own)]


def _toml(value: object) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f"{json.dumps(key)} = {_toml(inner)}" for key, inner in value.items()) + "}"
    return f"[{', '.join(map(_toml, value))}]" if isinstance(value, list) else json.dumps(value)


def mermaid() -> bytes | None:
    """Return Mermaid's script from its npm package, or None without npm. The theme then loads it from a CDN."""
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "muster/docs"
    script, package = cache / f"mermaid-{MERMAID}.min.js", cache / f"mermaid-{MERMAID}.tgz"
    if not script.exists():
        if not shutil.which("npm"):
            return None
        cache.mkdir(parents=True, exist_ok=True)
        subprocess.run(
            ["npm", "pack", "--silent", f"mermaid@{MERMAID}"], cwd=cache, check=True, stdout=subprocess.DEVNULL
        )
        if base64.b64encode(hashlib.sha512(package.read_bytes()).digest()).decode() != MERMAID_SHA512:
            raise SystemExit(f"{package} does not have the checksum that tools/manual/site.py pins")
        with tarfile.open(package) as archive:
            member = archive.extractfile("package/dist/mermaid.min.js")
            assert member is not None
            script.write_bytes(member.read())
        package.unlink()
    return script.read_bytes()


def build(root: Path, out: Path) -> int:
    """Build the pages of a repository into `out`/site, and return the generator's exit code."""
    source = out / "site-source"
    shutil.rmtree(source, ignore_errors=True)
    shutil.copytree(root / "docs", source / "docs")
    for path in (*root.glob("*.md"), *root.glob("LICENSE")):
        shutil.copy(path, source)
    (source / "assets").mkdir()
    shutil.copy(Path(__file__).with_suffix(".css"), source / "assets")
    if script := mermaid():
        (source / SCRIPT).write_bytes(script)
    else:
        print("npm is not installed, so pages with diagrams will load Mermaid from unpkg.com", file=sys.stderr)
    names = [path.relative_to(source).as_posix() for path in source.rglob("*.md")]
    settings = Path(__file__).with_suffix(".toml").read_text(encoding="utf-8")
    settings += f"nav = {_toml(navigation(names))}\nextra_javascript = {_toml([SCRIPT] if script else [])}\n"
    (out / "zensical.toml").write_text(settings, encoding="utf-8")
    return subprocess.run([ZENSICAL, "build", "--clean", "--strict"], cwd=out, check=False).returncode


if __name__ == "__main__":
    code = build(sources.ROOT, sources.ROOT / "build")
    if code:
        sys.exit("The site was not built. Each warning above names a dead link or anchor.")
    print("To read it: python3 -m http.server --bind 127.0.0.1 --directory build/site")
