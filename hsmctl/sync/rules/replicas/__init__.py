"""The rules that compare replicas key by key.

Start with `comparison.py`, which builds the report from the rows of `compared_key.py`.
"""
