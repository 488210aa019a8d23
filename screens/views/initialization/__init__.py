"""The wizard for a new cluster."""
