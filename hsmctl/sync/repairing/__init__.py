"""Ends a problem: replaces a faulty HSM, repairs a key, writes the case for AWS Support, or dismisses it."""
