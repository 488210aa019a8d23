"""The `hsmctl sync` commands and their output. `sync.py` defines the group and `sync check`."""
