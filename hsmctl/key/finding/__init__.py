"""Lists keys, and finds a key with its public half, its certificates and its owner. Nothing here changes a key."""
