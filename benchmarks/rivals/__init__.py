"""Muster beside the real Kueue, kube-scheduler and Volcano, in turn on one control plane.

rows -- the fleets, and the Jobs that every contestant gets
contestants -- how each is started, given a gang and stopped
progress -- what the watch of the pods shows
measuring -- one row with one contestant
contest -- the order of all measurements
results -- medians, ratios and the table
"""
