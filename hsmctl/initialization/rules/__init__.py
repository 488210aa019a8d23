"""Decisions and values of initialization: pure functions, standard library only."""
