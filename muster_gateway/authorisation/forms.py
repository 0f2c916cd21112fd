"""The field ``model`` of forms, as clients send them to routes for audio and images.

Servers read forms in many ways. So only the plain form that clients write is read here, and every doubt is a refusal.
"""

import re
import urllib.parse
from collections.abc import Mapping

from muster_gateway.policies import request_details

TYPE = request_details.FORM_TYPE
PARAMETER = re.compile(r"""; *([a-z-]+\*?)=("(?:[^"\\]|\\.)*+"|[^\s",;\\]++)""", re.IGNORECASE)
PARAMETERS = re.compile(rf"form-data((?:{PARAMETER.pattern})+);?", re.IGNORECASE)
KNOWN_PARAMETERS = frozenset(("name", "filename", "filename*", "size", "creation-date", "modification-date"))
HIDDEN_NAME = re.compile(r"""[;"][\s,]*name[\s*\d]*=""", re.IGNORECASE)
"""In a quoted value: what a server takes for the part's name if it ignores quotes or escapes."""

FIELD = re.compile("(^|[&;])([^=&;g-knp-zG-KNP-Z]++)=([^&;]*+)(?=(;?))")
"""Of an encoded form, if its name can mean ``model``: other letters are in neither that word nor codes such as ``%6d``. Some
servers divide fields by semicolons too."""

BEGIN = re.compile(rb"[\w%+.*-]")
"""Of an encoded form that no server takes for JSON: some read JSON only up to its end, whatever follows."""

NAME = re.compile(r"[\w .\[\]-]+", re.ASCII)
TEXT = re.compile(r"([!-~]([ -~]*[!-~])?)?")
"""Whatever a server takes for the character set, this has one reading."""

PLAIN_ENCODINGS = ("", "7bit", "8bit", "binary")

MOST = 1000
"""Parts of a form; clients send a dozen."""


class FormError(ValueError):
    """A form that servers could read in different ways."""


def multipart_model(body: bytes, content_type: str) -> str:
    """Return the field ``model`` of a form in parts, "" where there is none.

    Raises
    ------
    FormError
    """
    form = TYPE.fullmatch(content_type)
    if form is None:
        raise FormError("the body looks like a form, but its content-type is not multipart/form-data with one boundary")
    begin, *parts = body.split(f"--{form[2]}".encode(), MOST)
    if begin not in (b"", b"\r\n") or not parts or parts.pop().rstrip(b"\r\n") != b"--":
        raise FormError("the form does not begin and end with its boundary, or is very long")
    if not request_details.PLAIN_BOUNDARY.fullmatch(form[2]) and body.lower().count(b"content-disposition") > len(
        parts
    ):
        raise FormError("a server that cuts the form's boundary at a special character may find other fields in it")
    models = [value for part in parts for name, value in (_field(part),) if means_model(name)]
    return _only(models)


def _field(part: bytes) -> tuple[str, str]:
    """Return name and value of a part; the value only where it is the model."""
    end = part.find(b"\r\n\r\n")  # files are not copied
    if end < 0 or not part.startswith(b"\r\n") or not part.endswith(b"\r\n", end + 4):
        raise FormError("a part of the form is not between boundaries of its own lines")
    headers = _headers(part[:end].decode("latin-1"))
    disposition = PARAMETERS.fullmatch(headers.get("content-disposition", ""))
    listed = [(key.lower(), text.strip('"')) for key, text in PARAMETER.findall(disposition[1])] if disposition else []
    fields = dict(listed)
    name = fields.get("name", "")
    if len(fields) < len(listed) or not fields.keys() <= KNOWN_PARAMETERS or not NAME.fullmatch(name):
        raise FormError("a part of the form has an unusual name")
    if any(HIDDEN_NAME.search(text) for text in fields.values()):
        raise FormError("a file name in the form contains name=, which some servers take for the name of its field")
    if not means_model(name):
        return name, ""
    is_text = headers.get("content-type", "text/plain").lower().startswith("text/plain")
    is_plain = headers.get("content-transfer-encoding", "").lower() in PLAIN_ENCODINGS
    if name != "model" or len(fields) > 1 or not is_text or not is_plain:
        raise FormError("the field model of the form is no plain text")
    return name, part[end + 4 : -2].decode("latin-1")


def _headers(head: str) -> Mapping[str, str]:
    lines = [line.partition(":") for line in head.split("\r\n")[1:]]
    headers = {name.lower(): value.strip(" ") for name, _, value in lines}
    if len(headers) < len(lines) or any(
        not colon or not name.replace("-", "").isalnum() or "\n" in value or "\r" in value
        for name, colon, value in lines
    ):
        raise FormError("a part of the form has unusual headers")
    return headers


def means_model(name: str) -> bool:
    """Return whether some server may take a name for ``model``: in another case, or as a list (``model[]``)."""
    return re.sub("[^a-z]", "", name.lower()) == "model"


def _only(models: list[str]) -> str:
    if len(models) > 1:
        raise FormError("the form has the field model twice")
    model = "".join(models)
    if not TEXT.fullmatch(model):
        raise FormError("the field model of the form is no plain text")
    return model


def encoded_model(body: bytes) -> str | None:
    """Return the field ``model`` of an encoded form (``a=1&b=2``), None where there is none.

    Raises
    ------
    FormError
    """
    fields = FIELD.findall(body.decode("latin-1"))
    names = {name for name in {field[1] for field in fields} if means_model(urllib.parse.unquote_plus(name))}
    if not names:
        return None
    models = [field for field in fields if field[1] in names]
    if names != {"model"} or any(";" in (before, after) for before, _, _, after in models):
        raise FormError("servers may disagree about the field model of the form")
    return _only([urllib.parse.unquote_plus(value) for _, _, value, _ in models])
