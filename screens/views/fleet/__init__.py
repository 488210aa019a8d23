"""The fleet screen, which lists all clusters and is the first screen of the UI."""
