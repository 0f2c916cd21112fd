"""The names of the schedulers that are compared."""

MUSTER, PLAIN, CONFIGURED = SCHEDULERS = "Muster", "plain Kueue", "configured Kueue"
PEERS = (PLAIN, CONFIGURED)
