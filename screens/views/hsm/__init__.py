"""The view of one HSM."""
