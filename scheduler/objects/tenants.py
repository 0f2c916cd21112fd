"""Whose a pod is, by the labels of the pod, its owner and its namespace."""

from collections.abc import Mapping

from scheduler.model import names


def of(namespace: str, labels: Mapping[str, str], pod: str = "", owner: str = "") -> str:
    """Return the tenant of a pod.

    Parameters
    ----------
    labels : Mapping
        Those of the namespace.
    pod, owner : str
        Tenants that the pod and its owner name, "" for none.
    """
    if only := labels.get(names.ONLY_TENANT):
        return only
    usual = labels.get(names.TENANT) or namespace
    # The webhook gives pods without a label the usual tenant. It can't see their owner, whose label comes before that.
    return owner if owner and pod in ("", usual) else pod or usual
