"""The components of one replica: leader election, terms, HTTP servers, background tasks and the extender's data."""
