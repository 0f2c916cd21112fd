"""Programs for contributors: the demos, the test runners, and the generators of the manual and the manifests."""
