"""Keeps blocking work off the event loop."""
