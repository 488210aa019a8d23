"""Runs a sync check of one cluster or all, or a canary. `checks.py` is the entry point."""
