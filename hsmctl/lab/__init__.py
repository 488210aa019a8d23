"""The lab: an emulation of AWS CloudHSM on one machine, for training and tests.

A daemon, the supervisor, serves the AWS APIs and runs one SoftHSM process for each HSM. No other package imports this
one; `hsmctl lab` runs it as a program (see `__main__.py`).
"""
