"""The decisions and value types of the key services, as pure functions that use only the standard library."""
