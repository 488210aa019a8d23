"""The data types and rules for client hosts and cloudhsm-cli's answers, without any input or output.

This package uses only the standard library.
"""
