"""The queue as people read it: positions, run times, and the gangs that wait outside it."""
