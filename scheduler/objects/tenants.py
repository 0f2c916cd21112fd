"""Whose a pod is, by the labels of the pod, its owner and its namespace."""

from collections.abc import Callable, Mapping

from scheduler.model import names


def of(
    namespace: str,
    labels: Mapping[str, str],
    pod: str = "",
    owner: str = "",
    may_name: Callable[[str, str], bool] | None = None,
) -> str:
    """Return the tenant of a pod.

    Parameters
    ----------
    labels : Mapping
        Those of the namespace.
    pod, owner : str
        Tenants that the pod and its owner name, "" for none.
    may_name : callable, optional
        Whether a namespace may name a tenant. If not, the pod counts for the namespace's own.
    """
    if only := labels.get(names.ONLY_TENANT):
        return only
    usual = labels.get(names.TENANT) or namespace
    # The webhook gives pods without a label the usual tenant. It can't see their owner, whose label comes before that.
    named = owner if owner and pod in ("", usual) else pod or usual
    return named if named == usual or may_name is None or may_name(namespace, named) else usual
