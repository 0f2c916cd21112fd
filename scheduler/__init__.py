"""Places gangs of pods on exact devices: the decision core, and the live scheduler around it."""
