"""Derives facts about one gang from the cluster cache, for the steps of the life cycle.

The modules at this level describe the gang itself: its pods, devices and priority, and the part of it that runs.

binding -- why ungated pods are not bound, and which nodes refused them
capacity -- which capacity or ResourceQuota a waiting gang lacks
eviction -- disruption budgets, checkpoints and exclusive volumes of possible victims
planning -- building the plan for a placement, and checking that it can be written
"""
