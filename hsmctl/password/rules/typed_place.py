"""The places of a new password, and which of them mean that the operator types it and that it is saved nowhere."""

SINK_HELP = "file:PATH, keyring:SERVICE/USER, secretsmanager:NAME or ssm:NAME"
"""The places in which a password is saved, for help texts."""
TYPED = "prompt"
"""The place of an admin's password that is typed to activate a cluster. Unlike the empty place, it overrides the source
that the settings name."""


def is_typed(place: str) -> bool:
    """Return whether a new password for this place is typed."""
    return place in ("", TYPED)
