"""Finds out whether clients can reach the HSMs of a cluster, and what blocks those that cannot.

`collect.py` reads the AWS network configuration into a snapshot, `explain.py` analyzes a snapshot without sending
packets, and `probe.py` tests real connections.
"""
