"""The rules and data types of the network checks: pure functions that use only the standard library."""
