"""Validations and mutations that the webhook applies to individual pods."""
