"""The input and output of the network checks: calls to AWS, and test connections to HSMs."""
