"""The checks of ``doctor``, one module for each thing that it examines."""
