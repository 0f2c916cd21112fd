"""Reads the container images of pods and nodes, in one spelling."""

import sys

from scheduler.common.apiserver.json_objects import JsonObject

LARGE_BYTES = 500_000_000
"""A smaller image is pulled in seconds, so it does not matter which nodes have it."""


def of_pod(spec: JsonObject) -> tuple[str, ...]:
    containers = (*(spec.get("containers") or ()), *(spec.get("initContainers") or ()))
    return tuple(normalized(each["image"]) for each in containers if each.get("image"))


def of_node(status: JsonObject) -> frozenset[str]:
    """Return every name of the large images that a node has."""
    large = (image for image in status.get("images") or () if (image.get("sizeBytes") or 0) >= LARGE_BYTES)
    return frozenset(normalized(name) for image in large for name in image.get("names") or ())


def normalized(name: str) -> str:
    """Drop the default registry, which container runtimes add, and a tag that a digest overrides.

    >>> [normalized(name) for name in ("docker.io/library/server", "host:5000/server:1@sha256:ab")]
    ['server:latest', 'host:5000/server@sha256:ab']
    """
    tagged, _, digest = name.removeprefix("docker.io/").removeprefix("library/").partition("@")
    path, slash, last = tagged.rpartition("/")
    image, _, tag = last.partition(":")
    return sys.intern(f"{path}{slash}{image}" + (f"@{digest}" if digest else f":{tag or 'latest'}"))
