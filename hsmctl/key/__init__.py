"""Lists, creates, uses, copies, checks and rotates the keys of a cluster or PKCS#11 token.

The services have a folder for each job. `commands` has the `key` and `token` commands that call them, `rules` the
decisions that need no I/O, and `io` the file formats.
"""
