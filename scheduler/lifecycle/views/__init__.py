"""Views of one gang that are derived from the cache: its pods, its running part, refusing nodes, and its plan."""
