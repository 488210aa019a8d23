"""Reads what AWS and a client host report about a real cluster, whose HSMs cannot be read one by one."""
