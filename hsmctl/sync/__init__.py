"""Checks whether all HSMs of a cluster hold the same keys, users and policies.

There are two ways to check. A real cluster looks like one token to its clients, so it is judged by evidence:
CloudWatch's counts, cloudhsm-cli's reports and the audit logs (`evidence_check.py`). Tokens and HSMs that can be read
separately, called replicas, are compared key by key (`replica_check.py`). `checks.py` is the entry point of both. The
package also has the holds, repairs and guards that protect the last copy of a key.
"""
