"""Shell scripts on client hosts, and X.509 certificates."""
