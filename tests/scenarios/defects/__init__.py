"""One failure stops only what depends on it."""
