"""Certificates that Muster issues and renews itself when neither cert-manager nor the user provides them."""
