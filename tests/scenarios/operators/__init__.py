"""A user submits a job of an operator."""
