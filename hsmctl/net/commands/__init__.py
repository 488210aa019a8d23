"""The `hsmctl net` commands and the code that formats their output."""
