"""The UI's preferences, and the settings of a context that the UI asks for and saves."""
