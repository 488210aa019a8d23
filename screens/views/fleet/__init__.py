"""The view of all clusters."""
