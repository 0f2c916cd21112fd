"""Which nodes pods can have: one module per rule, the interface in `framework`, their order in `registry`."""
