"""The AWS services of the lab.

`gateway.py` receives the HTTP requests, and `router.py` passes each to the lab's own CloudHSM, KMS or network
operations, or else to the library moto.
"""
