"""The rules that compare replicas key by key. A replica is a token or a single HSM that can be read directly.

Start with `comparison.py`, which builds the report from the rows of `compared_key.py`.
"""
