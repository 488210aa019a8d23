"""The values and decisions about tokens and keys. They do no I/O and use only the standard library."""
