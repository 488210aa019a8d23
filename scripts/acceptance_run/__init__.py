"""The acceptance run: hsmctl's main jobs on a cluster that is created for them. It is no part of the product.

`main.py` has the order of things, and `steps.py` the steps. They call the installed `hsmctl`, and look at the result
with other programs: boto3, OpenSSL and a plain cloudhsm-cli. No step knows whether it runs on the lab.
"""
