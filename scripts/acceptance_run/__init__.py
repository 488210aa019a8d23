"""The acceptance run: hsmctl's main jobs on a cluster that is created for them. It is no part of the product.

`main.py` has the order of things, `steps.py` the steps, and `runner.py` what follows a failure. The steps call the
installed `hsmctl`, and look at the result with other programs: boto3, OpenSSL and a plain cloudhsm-cli. Those also
stand in for hsmctl, in `plain_aws.py` and `plain_host.py`. No step knows whether it runs on the lab.
"""
