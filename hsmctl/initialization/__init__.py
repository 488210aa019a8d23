"""Initializing and activating clusters: hardware check, signature, first admins."""
