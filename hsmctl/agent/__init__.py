"""The token agent: a separate process that loads a PKCS#11 library and answers hsmctl's requests.

It runs on this machine (`__main__.py`), or on a client host, to which its source code is sent over SSH (`remote.py`).
Logins, listings and proofs need only the standard library; most other operations need python-pkcs11. The package also
has three other programs for client hosts: `host_packages.py`, `one_hsm.py` and `multiplexer.py`.
"""
