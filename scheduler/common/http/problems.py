"""Why a question gets no answer. The server turns each into a status and a problem document (RFC 9457)."""


class NotFound(LookupError):
    """There is no such object; the message names it and says where to look."""


class NotSynced(RuntimeError):
    """The state is not read yet."""


class Busy(RuntimeError):
    """Another question is being answered."""


class Forbidden(PermissionError):
    """The caller may not read this; the message names the right that is missing."""
