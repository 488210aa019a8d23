"""The data types of plans and operations, and pure functions on them; only the standard library is used."""
