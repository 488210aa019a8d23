"""Checks whether all HSMs of a cluster hold the same keys, users and policies, and protects the last copy of each.

A real cluster looks like one token to its clients, so it is judged by *evidence*: CloudWatch's counts, cloudhsm-cli's
reports and the audit logs. Tokens and HSMs that can be read separately, called *replicas*, are compared key by key.

Each job has a folder here, one in `rules/` and one in the tests.
"""
