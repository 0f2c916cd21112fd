"""URL paths of API collections and objects."""

RESOURCE = "resource.k8s.io/v1"
ADMISSION = "admissionregistration.k8s.io/v1"


def of(api_version: str, plural: str, namespace: str = "", name: str = "", sub: str = "") -> str:
    """Return the path of a collection, an object or a subresource.

    >>> of("v1", "pods", "ml", "w-0", "binding")
    '/api/v1/namespaces/ml/pods/w-0/binding'
    >>> of("resource.k8s.io/v1", "resourceslices")
    '/apis/resource.k8s.io/v1/resourceslices'
    """
    parts = ["/apis" if "/" in api_version else "/api", api_version]
    parts += ["namespaces", namespace] if namespace else []
    return "/".join([*parts, plural, *(part for part in (name, sub) if part)])


def is_in_group(api_version: str, suffix: str) -> bool:
    """Return whether what follows a kind's name in kubectl selects an API version: "", GROUP, its start, or VERSION.GROUP."""
    group, _, version = api_version.rpartition("/")
    return group.startswith(suffix) or suffix == f"{version}.{group}"
