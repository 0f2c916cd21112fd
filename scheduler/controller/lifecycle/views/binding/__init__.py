"""Finds out why ungated pods are not bound, and remembers the nodes that refused them."""
