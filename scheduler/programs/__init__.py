"""The commands of `muster-scheduler`: the scheduler itself, observe mode, and the checks of an installation.

Code belongs here if it reads flags, starts tasks or connects the other groups. It may import every folder of `scheduler`
except `kubectl`. `installation.programs` has the entry points of all five programs, and loads each by name.
"""
