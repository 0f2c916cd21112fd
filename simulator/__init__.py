"""Replays traces through the scheduler's own decision core, offline and in virtual time."""

import scheduler  # noqa: F401 installs the hook for former names
