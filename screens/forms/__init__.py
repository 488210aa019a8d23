"""Declares the forms with which the terminal UI runs shell commands: their fields, labels and suggestions.

There are no widgets here. `registry.py` chooses the form for a command, and `job.py` shows how to write one.
"""
