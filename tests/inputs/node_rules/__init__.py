"""Tests of what narrows the nodes of a pod."""
