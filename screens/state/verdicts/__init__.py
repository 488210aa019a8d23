"""Derives marks and verdicts from the facts."""
