"""Look-ups that spare a look at every pod of the cluster."""
