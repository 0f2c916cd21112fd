"""NVLinks and fabrics of GPUs, each compared with those of the other GPUs."""
