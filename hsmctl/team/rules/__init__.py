"""Decisions and values of the shared state."""
