"""Waits under the queues of Muster and its peers."""
