"""Logs HSM admins in.

It lies within `key` because an MFA key may be on a token, and some changes of keys need an admin.
"""
