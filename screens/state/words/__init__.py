"""Rewords the texts of rules and shell commands for the screens."""
