"""Places gangs of pods on exact devices: the decision core, and the live scheduler around it."""

from scheduler.compat import hook

hook.install()
