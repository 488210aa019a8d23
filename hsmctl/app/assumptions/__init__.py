"""Tests hsmctl's assumptions about CloudHSM against one cluster, for `hsmctl doctor`.

The tests only read: they use no key, and try only stored passwords. The manual page `limits` lists the assumptions
under the same names. `run.py` is the entry point.
"""
