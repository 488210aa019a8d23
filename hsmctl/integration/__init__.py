"""Servers and programs that use keys of an HSM: their set-up on client hosts, and its check."""
