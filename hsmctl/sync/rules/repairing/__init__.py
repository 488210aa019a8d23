"""The rules of `hsm replace --repair`."""
