"""The places of a new password that the operator types, and that is saved nowhere."""

TYPED = "prompt"
"""The place of an admin's password that is typed to activate a cluster. Unlike the empty place, it overrides the source
that the settings name."""


def is_typed(place: str) -> bool:
    """Return whether a new password for this place is typed."""
    return place in ("", TYPED)
