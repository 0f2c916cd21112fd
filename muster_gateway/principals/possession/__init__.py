"""Protection against stolen tokens: tokens that are bound to a key, and single-use tokens."""
