"""The rules and plan steps of initialization: pure functions that use only the standard library."""
