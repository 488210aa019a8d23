"""The files that an integration needs, and the checks of it; standard library only."""
