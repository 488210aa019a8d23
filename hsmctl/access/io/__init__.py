"""The X.509 code with which the mutual TLS services read and check certificates."""
