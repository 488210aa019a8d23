"""The Overview tab, the first tab of a cluster."""
