"""Reads tokens or single HSMs one by one, and follows a new key until all of them have it."""
