"""Decisions and values of recovery."""
