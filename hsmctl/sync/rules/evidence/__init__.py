"""The rules for a cluster whose HSMs cannot be read one by one: what AWS and a client host report about it."""
