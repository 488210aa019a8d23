"""Takes a new cluster into use: verifies its hardware, signs its CSR, and creates its first admins.

This is the code of `cluster init`, `cluster activate` and `cluster up`.
"""
