"""`make playground`: Muster on a real control plane with simulated nodes, for an ordinary user of a Linux machine."""
