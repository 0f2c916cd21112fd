"""Programs for contributors: the demos, and the generators of the manual and the manifests. The Makefile runs them."""
