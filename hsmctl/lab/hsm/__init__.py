"""The emulated HSMs of the lab.

Each HSM is one process (a "node") with a SoftHSM folder that has one token for each crypto user. The supervisor manages
them through `fleet.py`. Comments cite pages of the CloudHSM user guide; UNCONFIRMED marks behavior that has not been
verified against the real service.
"""
