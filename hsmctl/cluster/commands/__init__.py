"""The `cluster`, `hsm`, `backup` and `iam` commands, with their output formats."""
