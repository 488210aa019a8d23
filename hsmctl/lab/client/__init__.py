"""The lab's emulated client host and Client SDK 5: cloudhsm-cli, the configure tools and the library.

hsmctl runs these programs as it would run AWS's on a real client host, and they connect to the lab's emulated HSMs.
Comments cite pages of the CloudHSM user guide; UNCONFIRMED marks behavior that has not been verified against the real
software.
"""
