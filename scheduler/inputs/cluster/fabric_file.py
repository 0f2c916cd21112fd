"""Reads fabric files, which assign nodes to topology domains in clusters without topology labels.

apiVersion: muster.dev/v1alpha1
kind: FabricPaths
levels: [block, rack]
nodes:
  node-1: [b0, r3]
  node-2: [b0, ""]
"""

from pathlib import Path
from typing import Literal

import pydantic

from scheduler.common import bad_input, document
from scheduler.core.model import fabrics, levels
from scheduler.inputs.cluster import node_domains

TAKEN = ("cluster", fabrics.NODE_LEVEL, levels.NVLINK_LEVEL)


class FabricFileError(bad_input.BadInput):
    """A fabric file can't be read; the message names file, line and field."""


class _Document(pydantic.BaseModel):
    model_config = pydantic.ConfigDict(extra="forbid", strict=True)

    apiVersion: Literal["muster.dev/v1alpha1"] = "muster.dev/v1alpha1"  # noqa: N815
    kind: Literal["FabricPaths"] = "FabricPaths"
    levels: list[str] = pydantic.Field(min_length=1, max_length=16)
    nodes: dict[str, list[str]]


def read(path: Path) -> node_domains.Paths:
    """Read a YAML or JSON fabric file, and raise `FabricFileError` if it is invalid.

    The result is meant for `fleet.Options`. Nodes that the file omits are attached to the root of the topology.
    """
    return checked(document.read(path, FabricFileError))


def checked(file: document.Document) -> node_domains.Paths:
    """Validate a parsed fabric file and return each node's domains. Raise the document's error type if it is invalid."""
    content = file.check(_Document)
    for i, level in enumerate(content.levels):
        if not level or level in TAKEN or level in content.levels[:i]:
            raise file.fault(
                ("levels", i), f"levels must have different names, which must not be {', '.join(TAKEN)}", level
            )
    for name, path_of in content.nodes.items():
        if len(path_of) != len(content.levels):
            problem = f"{len(path_of)} domains for {len(content.levels)} levels"
            raise file.fault(("nodes", name), problem, remedy='"" leaves a level out')
    return node_domains.Paths(tuple(content.levels), content.nodes)
