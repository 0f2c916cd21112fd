"""The DRA driver of a GPU node: publishes its devices, prepares claims, watches health."""

import scheduler  # noqa: F401 installs the hook for former names
