"""Runs shell scripts on client hosts and parses X.509 certificates for the `integration` commands."""
