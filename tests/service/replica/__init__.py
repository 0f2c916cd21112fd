"""What one replica serves."""
