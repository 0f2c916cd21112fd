"""Generate an SPDX 2.3 software bill of materials for an image's root file system.

    python3 -m scheduler.programs.installation.sbom ROOT NAME > NAME.spdx.json

Debian packages are read from dpkg's status file, Python packages from their metadata, and Go modules from the list that
their build leaves. Nothing in the image is run, and the output is reproducible. SOURCE_DATE_EPOCH sets the date.
"""

import datetime
import email.parser
import hashlib
import json
import os
import re
import sys
import urllib.parse
from collections.abc import Iterator
from dataclasses import dataclass
from email.message import Message
from importlib import metadata
from pathlib import Path
from typing import Any

DISTRIBUTION = "muster-scheduler"


@dataclass(frozen=True, slots=True, order=True)
class Package:
    """An installed Debian or Python package, or a Go module of a program.

    Attributes
    ----------
    url : str
        Its package URL (purl).
    licence : str
        The declared license, or "".
    source : str
        The name and version of the Debian source package, which security advisories refer to.
    """

    name: str
    version: str
    url: str
    licence: str = ""
    source: str = ""


@dataclass(frozen=True, slots=True)
class Distribution:
    """The Linux distribution from os-release, which vulnerability scanners use to select advisories."""

    name: str = "debian"
    version: str = ""


def packages(root: Path) -> list[Package]:
    """Return the packages installed in a root file system, sorted."""
    return sorted({*_debian(root), *_python(root), *_go(root)})


def distribution(root: Path) -> Distribution:
    """Read the Linux distribution from a root file system's os-release, defaulting to Debian."""
    for file in (root / "etc/os-release", root / "usr/lib/os-release"):
        if file.is_file():
            lines = (line.partition("=") for line in file.read_text().splitlines())
            fields = {name: value.strip("\"'") for name, _, value in lines}
            return Distribution(fields.get("ID", "debian"), fields.get("VERSION_ID", ""))
    return Distribution()


def _debian(root: Path) -> Iterator[Package]:
    """Yield the installed packages from dpkg's status file, or from `status.d` in distroless images."""
    system = distribution(root)
    files = [root / "var/lib/dpkg/status", *sorted((root / "var/lib/dpkg/status.d").glob("*"))]
    for file in files:
        for record in file.read_text().split("\n\n") if file.is_file() else ():
            fields = email.parser.HeaderParser().parsestr(record.strip())
            if fields["Package"] and fields.get("Status", "install ok installed").endswith(" installed"):
                yield _debian_package(fields, system)


def _debian_package(fields: Message, system: Distribution) -> Package:
    """Convert a dpkg status entry to a `Package`, with the purl qualifiers that scanners need."""
    name, version = fields["Package"], fields["Version"]
    source, _, different = fields.get("Source", name).partition(" ")
    different = different.strip("()")  # the version, where it is not that of the package
    qualifiers = {"arch": fields["Architecture"], "distro": f"{system.name}-{system.version}".removesuffix("-")}
    if different or source != name:
        qualifiers["upstream"] = f"{source}@{different}" if different else source
    at = f"pkg:deb/{system.name}/{urllib.parse.quote(name)}@{urllib.parse.quote(version)}"
    url = f"{at}?{urllib.parse.urlencode(qualifiers, quote_via=urllib.parse.quote)}"
    return Package(name, version, url, source=f"{source} {different or version}")


def _python(root: Path) -> Iterator[Package]:
    """Yield the Python packages whose `.dist-info` is under the root's library directories."""
    for folder in ("opt", "usr/local/lib", "usr/lib"):
        for file in (root / folder).glob("**/*.dist-info/METADATA"):
            fields = email.parser.HeaderParser().parsestr(file.read_text(errors="replace"))
            name = re.sub(r"[-_.]+", "-", fields["Name"]).lower()
            url = f"pkg:pypi/{name}@{fields['Version']}"
            yield Package(fields["Name"], fields["Version"], url, fields["License-Expression"] or "")


def _go(root: Path) -> Iterator[Package]:
    """Yield the modules of Go programs, whose lists have a path and a version on each line."""
    for file in root.glob("usr/share/doc/*/go-modules.txt"):
        for name, version in map(str.split, file.read_text().splitlines()):
            yield Package(name, version, f"pkg:golang/{name}@{version}")


def document(
    contents: list[Package], name: str, version: str, created: datetime.datetime, system: Distribution = Distribution()
) -> dict[str, Any]:
    """Return the SPDX document of an image."""
    digest = hashlib.sha256(repr((contents, system)).encode()).hexdigest()
    described = [_described(f"SPDXRef-{index}", package) for index, package in enumerate(contents)]
    # Trivy finds the distribution by this identifier.
    described.append(_element("SPDXRef-OperatingSystem", system.name, system.version))
    image = _element("SPDXRef-Image", name, version) | {"primaryPackagePurpose": "CONTAINER"}
    return {
        "spdxVersion": "SPDX-2.3",
        "dataLicense": "CC0-1.0",
        "SPDXID": "SPDXRef-DOCUMENT",
        "name": f"{name}-{version}",
        "documentNamespace": f"https://muster.dev/sbom/{name}-{version}-{digest[:32]}",
        "creationInfo": {"created": f"{created:%Y-%m-%dT%H:%M:%SZ}", "creators": [f"Tool: {DISTRIBUTION}-{version}"]},
        "packages": [image, *described],
        "relationships": [
            _relation("SPDXRef-DOCUMENT", "DESCRIBES", image["SPDXID"]),
            *(_relation(image["SPDXID"], "CONTAINS", element["SPDXID"]) for element in described),
        ],
    }


def _relation(element: str, kind: str, other: str) -> dict[str, str]:
    return {"spdxElementId": element, "relationshipType": kind, "relatedSpdxElement": other}


def _element(identifier: str, name: str, version: str, licence: str = "") -> dict[str, Any]:
    return {
        "SPDXID": identifier,
        "name": name,
        "versionInfo": version,
        "downloadLocation": "NOASSERTION",
        "filesAnalyzed": False,
        "licenseConcluded": "NOASSERTION",
        "licenseDeclared": licence or "NOASSERTION",
        "copyrightText": "NOASSERTION",
    }


def _described(identifier: str, package: Package) -> dict[str, Any]:
    reference = {"referenceCategory": "PACKAGE-MANAGER", "referenceType": "purl", "referenceLocator": package.url}
    element = _element(identifier, package.name, package.version, package.licence) | {"externalRefs": [reference]}
    # Trivy finds the source package by this exact wording.
    return element | ({"sourceInfo": f"built package from: {package.source}"} if package.source else {})


def main(root: str, name: str) -> None:
    """Print the SPDX document of the Muster image `name`, whose file system is at `root`."""
    created = datetime.datetime.fromtimestamp(int(os.environ.get("SOURCE_DATE_EPOCH", "0")), datetime.UTC)
    folder = Path(root)
    described = document(packages(folder), name, metadata.version(DISTRIBUTION), created, distribution(folder))
    json.dump(described, sys.stdout, indent=1)


if __name__ == "__main__":
    main(*sys.argv[1:3])
