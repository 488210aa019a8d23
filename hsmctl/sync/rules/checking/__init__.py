"""The rules of a check's options, result and history, and of `sync watch`."""
