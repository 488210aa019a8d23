"""Widgets and windows that screens share."""
