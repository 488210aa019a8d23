"""Reads the facts and keeps them current. Start with `context_session.py`."""
