"""Files and keyring entries that hold a password."""
