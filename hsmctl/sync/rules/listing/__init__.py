"""The rules that merge and validate listings, and say whose keys they cover."""
