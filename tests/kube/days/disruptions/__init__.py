"""Nodes, kubelets and budgets that get in the way of a gang."""
