"""The protocols of Envoy and KEDA, reduced to the fields in use. ``make protos`` generates this code from ``proto/``."""
