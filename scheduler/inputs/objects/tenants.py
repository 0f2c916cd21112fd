"""Resolves a pod's tenant from the labels of the pod, its owner and its namespace."""

from collections.abc import Callable, Mapping

from scheduler.core.model import names


def of(
    namespace: str,
    labels: Mapping[str, str],
    pod: str = "",
    owner: str = "",
    may_name: Callable[[str, str], bool] | None = None,
) -> str:
    """Resolve a pod's tenant: the namespace's forced tenant, else the pod's, the owner's, or the namespace's default.

    Parameters
    ----------
    labels : Mapping
        The namespace's labels.
    pod, owner : str
        The tenant labels of the pod and of its owner, or "".
    may_name : callable, optional
        Returns whether a namespace may use a tenant. If not, the namespace's default tenant applies.
    """
    if only := labels.get(names.ONLY_TENANT):
        return only
    usual = labels.get(names.TENANT) or namespace
    # The webhook gives unlabelled pods the default tenant. It cannot see the owner, whose label takes precedence.
    named = owner if owner and pod in ("", usual) else pod or usual
    return named if named == usual or may_name is None or may_name(namespace, named) else usual
