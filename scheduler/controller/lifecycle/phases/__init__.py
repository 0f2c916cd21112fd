"""The step of each phase, and the parts of those steps. `reconcile.STEPS` lists them."""
