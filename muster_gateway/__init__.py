"""The gateway's side of Muster: who asks, what they may use, which endpoints suit, and a log that proves it."""

import scheduler  # noqa: F401 installs the hook for former names
