"""Data types and rules for claims: their allocation, the steps that prepare them, and the checkpoint."""
