"""Questions that take several parts of the decision machine to answer. They get a read-only view of it."""
