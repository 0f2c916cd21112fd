"""What a user does and what Muster then writes, with the whole scheduler beside the embedded API server."""
