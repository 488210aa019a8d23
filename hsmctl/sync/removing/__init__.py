"""Keeps HSMs from being deleted: the search for last copies, and holds."""
