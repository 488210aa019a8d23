"""Generates, imports, unwraps and derives keys, and checks their labels and rights."""
