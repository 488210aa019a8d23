"""The HSMs tab, which lists the HSMs of a cluster."""
