"""The command tree, and the commands that know every area."""
