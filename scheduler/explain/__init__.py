"""The read-only explain API: queries about gangs, pods and the cluster."""
