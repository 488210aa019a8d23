"""Tests what hsmctl assumes about CloudHSM against one cluster, by reading only.

The page `limits` lists the assumptions under the same names. No key is used, and only stored passwords are tried.
"""
