"""Exceptions that the server maps to an HTTP status and a problem document (RFC 9457)."""


class NotFound(LookupError):
    """The requested object does not exist. The message names it and suggests where to look."""


class NotSynced(RuntimeError):
    """The cluster cache has not synced yet."""


class Busy(RuntimeError):
    """The server is still processing another expensive request."""


class Forbidden(PermissionError):
    """The caller may not read this. The message names the missing RBAC permission."""
