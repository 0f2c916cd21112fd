"""The checks of ``doctor`` and ``verify``, with one module for each subject."""
