"""The fields of a pod that the admission webhooks read."""

from collections.abc import Iterator
from typing import Any

import msgspec


class Metadata(msgspec.Struct, rename="camel"):
    """A pod's metadata; `name` is empty until the API server has made it from `generate_name`."""

    name: str = ""
    generate_name: str = ""
    labels: dict[str, str] | None = None
    annotations: dict[str, str] | None = None


class Resources(msgspec.Struct):
    """A container's resource limits. Extended resources have equal requests, so those are not read."""

    limits: dict[str, str | int | float] | None = None


class Container(msgspec.Struct):
    """A container of any kind."""

    name: str = ""
    image: str = ""
    resources: Resources | None = None


class ImageSource(msgspec.Struct):
    """The image of a volume."""

    reference: str = ""


class Volume(msgspec.Struct):
    """A volume of any kind."""

    image: ImageSource | None = None


class Spec(msgspec.Struct, rename="camel"):
    """The fields of a pod's spec that admission depends on."""

    containers: list[Container] | None = None
    init_containers: list[Container] | None = None
    ephemeral_containers: list[Container] | None = None
    resource_claims: list[Any] | None = None
    service_account_name: str = ""
    runtime_class_name: str | None = None
    priority_class_name: str = ""
    priority: int | None = None
    preemption_policy: str | None = None
    volumes: list[Volume] | None = None


class Pod(msgspec.Struct):
    """A pod."""

    metadata: Metadata
    spec: Spec

    @property
    def title(self) -> str:
        """Return the name for messages."""
        return self.metadata.name or self.metadata.generate_name

    def containers(self) -> Iterator[Container]:
        """Yield the containers of all kinds."""
        for listed in (self.spec.containers, self.spec.init_containers, self.spec.ephemeral_containers):
            yield from listed or ()

    def images(self) -> list[str]:
        """Return the images of containers and volumes."""
        mounted = [volume.image.reference for volume in self.spec.volumes or () if volume.image]
        return [container.image for container in self.containers()] + mounted
