"""Access to client hosts, the machines with the CloudHSM Client SDK that can reach a cluster's HSMs.

hsmctl connects to them over SSH or through a configured command, and runs cloudhsm-cli and the configure tools there.
`io/` does that work, and `rules/` interprets the results.
"""
