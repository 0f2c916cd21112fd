"""Each extra installs beside the packages that its users have."""

from pathlib import Path

import pytest

from tests.programs.installation.project_extras import EXTRAS, ROOT, uv

OTHERS = ["google-cloud-monitoring", "kubernetes", "opentelemetry-exporter-otlp", "opentelemetry-sdk"]


def resolved(extra: str, others: list[str], folder: Path) -> str:
    """Resolve an extra together with other packages, and return what uv says against it."""
    wanted = folder / "others.txt"
    wanted.write_text("\n".join(others))
    sources = (str(ROOT / "pyproject.toml"), str(wanted), "-o", str(folder / "lock.txt"))
    return uv("pip", "compile", "--quiet", "--extra", extra, *sources)


@pytest.mark.external
@pytest.mark.parametrize("extra", EXTRAS)
def test_each_extra_goes_together_with_client_libraries(extra: str, tmp_path: Path) -> None:
    assert resolved(extra, OTHERS, tmp_path) == ""


@pytest.mark.parametrize(
    ("lock", "extras"), [("scheduler", ("scheduler", "tracing")), ("driver", ("driver",)), ("sim", ("sim",))]
)
def test_an_image_has_all_that_its_options_need(lock: str, extras: tuple[str, ...]) -> None:
    locked = {line.partition("==")[0] for line in (ROOT / f"requirements/{lock}.txt").read_text().splitlines()}
    needed = {wanted.partition(">")[0] for extra in extras for wanted in EXTRAS[extra]}
    assert needed <= locked
