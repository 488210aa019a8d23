"""Manages the stored passwords of HSM users: where they are, which clusters read them, and their rotation.

A place is a text that names where one password is stored, such as `file:/media/a/admin` or `secretsmanager:hsm/admin`.
"""
