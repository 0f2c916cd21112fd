"""Writes the folder of a release with the code of the checkout in which it runs; see ../README.md."""
