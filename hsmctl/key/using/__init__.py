"""Signs, encrypts, certifies and exports with keys that exist."""
