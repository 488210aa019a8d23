"""The formats of stored state, and the rules that interpret it. Nothing here does I/O."""
