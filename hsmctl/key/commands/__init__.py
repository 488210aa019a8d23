"""The `key` and `token` commands: their options, their JSON documents and their text output."""
