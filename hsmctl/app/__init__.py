"""The top of the command line: the command tree, and the commands and helpers that need several areas.

An area is a sibling package such as `cluster`, `key` or `sync`. This package may import all of them.
"""
