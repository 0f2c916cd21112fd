"""A gang or the cluster grows or shrinks."""
