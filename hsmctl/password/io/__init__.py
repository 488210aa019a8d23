"""Reads and writes the files and keyring entries that hold passwords."""
