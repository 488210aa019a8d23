"""The Keys tab, which lists the keys of a cluster or of a PKCS#11 token."""
