"""The values and decisions of `sync`, by job: pure functions that use only the standard library."""
