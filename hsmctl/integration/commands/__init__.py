"""The commands of `integration`."""
