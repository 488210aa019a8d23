"""Opens PKCS#11 tokens and works with the keys on them, for all areas that need keys.

hsmctl never loads a PKCS#11 library into its own process. It sends requests to the *agent* (`hsmctl/agent`), a separate
program that loads the library on this machine or on a client host.
"""
