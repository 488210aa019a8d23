"""Decides what to advise about a stored password, from its place and its history. It does no I/O."""
