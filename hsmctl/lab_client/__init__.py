"""The `hsmctl lab` commands, which control the lab.

The emulator itself is the package `hsmctl.lab`. It is run as a separate program and never imported here.
"""
