"""The rows and figures of single screens."""
