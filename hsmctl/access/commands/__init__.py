"""The `user`, `quorum`, `mtls`, `client` and `explain` commands, with their output formats."""
