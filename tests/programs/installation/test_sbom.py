"""The parts list of an image: what Debian and Python have installed, and nothing that was removed."""

import datetime

from scheduler.programs.installation import sbom

STATUS = """Package: libc6
Status: install ok installed
Architecture: amd64
Source: glibc
Version: 2.41-12+deb13u1

Package: libstdc++6
Status: install ok installed
Architecture: amd64
Source: gcc-14 (14.2.0-19)
Version: 14.2.0-19+b1

Package: tzdata
Status: install ok installed
Architecture: all
Version: 2025b-4

Package: gone
Status: deinstall ok config-files
Architecture: amd64
Version: 1
"""
BEGIN = datetime.datetime(2026, 1, 1, tzinfo=datetime.UTC)


def root(folder):
    (folder / "var/lib/dpkg").mkdir(parents=True)
    (folder / "var/lib/dpkg/status").write_text(STATUS)
    (folder / "etc").mkdir()
    (folder / "etc/os-release").write_text('NAME="Debian GNU/Linux"\nID=debian\nVERSION_ID="13"\n')
    metadata = folder / "opt/muster/lib/python3.13/site-packages/Some_Thing-1.2.dist-info/METADATA"
    metadata.parent.mkdir(parents=True)
    metadata.write_text(
        "Metadata-Version: 2.4\nName: Some_Thing\nVersion: 1.2\nLicense-Expression: MIT\n\nText: no field\n"
    )
    return folder


def test_the_modules_of_a_go_program_are_listed(tmp_path):
    listed = tmp_path / "usr/share/doc/hook/go-modules.txt"
    listed.parent.mkdir(parents=True)
    listed.write_text("golang.org/x/sys v0.49.0\n")
    assert "pkg:golang/golang.org/x/sys@v0.49.0" in {package.url for package in sbom.packages(root(tmp_path))}


def test_each_package_has_its_url(tmp_path):
    """With the qualifiers by which scanners find Debian's advisories: these are about source packages of a release."""
    debian = "distro=debian-13"
    assert [(package.url, package.licence) for package in sbom.packages(root(tmp_path))] == [
        ("pkg:pypi/some-thing@1.2", "MIT"),
        (f"pkg:deb/debian/libc6@2.41-12%2Bdeb13u1?arch=amd64&{debian}&upstream=glibc", ""),
        (f"pkg:deb/debian/libstdc%2B%2B6@14.2.0-19%2Bb1?arch=amd64&{debian}&upstream=gcc-14%4014.2.0-19", ""),
        (f"pkg:deb/debian/tzdata@2025b-4?arch=all&{debian}", ""),
    ]


def test_equal_roots_give_equal_documents(tmp_path):
    contents = sbom.packages(root(tmp_path))
    first, two = (sbom.document(list(contents), "muster-sim", "0.1.0", BEGIN) for _ in range(2))
    assert first == two
    other = sbom.document(contents[:1], "muster-sim", "0.1.0", BEGIN)
    assert other["documentNamespace"] != first["documentNamespace"]
    named = {relation["relatedSpdxElement"] for relation in first["relationships"]}
    assert named == {package["SPDXID"] for package in first["packages"]}


def test_a_scanner_finds_distribution_and_source_packages(tmp_path):
    """As Trivy reads them: the distribution by its identifier, source packages by these words."""
    folder = root(tmp_path)
    document = sbom.document(sbom.packages(folder), "muster-sim", "0.1.0", BEGIN, sbom.distribution(folder))
    elements = {element["name"]: element for element in document["packages"]}
    assert elements["debian"]["SPDXID"] == "SPDXRef-OperatingSystem" and elements["debian"]["versionInfo"] == "13"
    assert elements["libc6"]["sourceInfo"] == "built package from: glibc 2.41-12+deb13u1"
    assert elements["libstdc++6"]["sourceInfo"] == "built package from: gcc-14 14.2.0-19"
