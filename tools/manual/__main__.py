"""Write the generated pages that differ: ``python -m tools.manual [PAGE...]``, all pages by default.

``flags`` includes the page of each program.
"""

import sys

from tools.manual import pages, sources


def main(names: list[str]) -> None:
    if unknown := [name for name in names if name not in pages.TITLES]:
        raise SystemExit(f"there is no generated page {unknown[0]}; choose from {', '.join(pages.TITLES)}")
    problems = []
    for name in [page for page in pages.TITLES if not names or page in names or page.partition("-")[0] in names]:
        try:
            text, path = pages.text(name), pages.path(name)
        except sources.Undocumented as problem:
            problems.append(f"{name}.md is not written: {problem}")
            continue
        if not path.exists() or path.read_text(encoding="utf-8") != text:
            path.write_text(text, encoding="utf-8")
            print(f"wrote {path.relative_to(sources.ROOT)}")
    if problems:
        raise SystemExit("\n".join(problems))


if __name__ == "__main__":
    main(sys.argv[1:])
