"""The step of each phase, and the parts of those steps. `reconcile.STEPS_BY_PHASE` lists them."""
