"""Exceptions that commands report as a one-line error. Any other is a bug and keeps its traceback."""

from scheduler.common import bad_input
from scheduler.common.apiserver import access, errors

EXPECTED = (bad_input.BadInput, access.KubeconfigError, errors.ApiError, TimeoutError, OSError)
"""The expected failures of a program that reads files and calls the API server."""

UNANSWERED = (access.KubeconfigError, *errors.UNANSWERED)
"""Failures to reach the API server."""
