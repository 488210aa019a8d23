"""The rules that decide whether an HSM may hold the last copy of a key or user."""
