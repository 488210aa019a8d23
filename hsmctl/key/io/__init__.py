"""The file formats, X.509 encodings and the SSH agent's socket that the key services use."""
