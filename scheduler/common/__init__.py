"""Code shared by several of Muster's programs. It imports no other folder of `scheduler`."""
