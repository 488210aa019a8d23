"""The data that the screens show, the background work that reads it, and the rules that put it into words.

This is the lowest layer of the terminal UI, and imports no widget or view. Start with `session/context_session.py`,
which reads one context and region, and `facts/fleet_state.py`, which holds the results.
"""
