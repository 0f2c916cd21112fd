"""The kubelet's protocols. ``make protos`` generates this code from ``proto/``."""
