"""The errors that end a command with one sentence. Any other is a defect, and keeps its traceback."""

from scheduler.common import bad_input
from scheduler.common.apiserver import access, errors

EXPECTED = (bad_input.BadInput, access.KubeconfigError, errors.ApiError, TimeoutError, OSError)
"""Of a program that reads files and asks the API server."""

UNANSWERED = (access.KubeconfigError, *errors.UNANSWERED)
"""The API server could not be asked."""
