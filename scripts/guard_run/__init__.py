"""The code of scripts/guards."""
