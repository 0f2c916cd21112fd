"""The names of the schedulers that are compared."""

MUSTER = "Muster"
PLAIN, CONFIGURED, PREEMPTING = PEERS = "plain Kueue", "configured Kueue", "preempting Kueue"
SCHEDULERS = (MUSTER, *PEERS)
