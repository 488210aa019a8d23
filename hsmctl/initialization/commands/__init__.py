"""The commands `cluster init`, `cluster activate` and `cluster up`."""
