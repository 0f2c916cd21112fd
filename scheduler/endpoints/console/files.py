"""The files of the console. They hold no data, so everybody may load them."""

from dataclasses import dataclass
from importlib import resources

KINDS = {"html": "text/html", "css": "text/css", "js": "text/javascript", "svg": "image/svg+xml"}

HEADERS = {
    # Allow only the console's own scripts and styles, so that markup injected through a name cannot run.
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    "Cache-Control": "no-cache",
}


@dataclass(frozen=True, slots=True)
class File:
    """A static file's content and media type."""

    content: bytes
    kind: str


def read() -> dict[str, File]:
    """Load the console's static files by name. The name "" maps to `index.html`."""
    folder = resources.files("scheduler.endpoints.console") / "static"
    paths = {path.name: path for path in folder.iterdir() if path.name.rpartition(".")[2] in KINDS}
    files = {name: File(path.read_bytes(), KINDS[name.rpartition(".")[2]]) for name, path in paths.items()}
    return {"": files["index.html"], **files}
