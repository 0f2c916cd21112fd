"""Certificates that Muster makes and renews itself, where neither cert-manager nor the user brings them."""
