"""`cluster init` and `cluster activate`."""
