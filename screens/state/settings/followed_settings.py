"""Notices the hosts and users that a command in a shell has saved, so that an open UI need not be restarted."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from hsmctl.base.errors import HsmctlError
from hsmctl.base.settings import Context
from hsmctl.base.settings.loader import read

_FOLLOWED = (
    "clients",
    "cluster",
    "user",
    "password",
    "passwords",
    "admin_keys",
    "customer_ca",
    "crypto_users",
    "count_only_users",
    "retired_users",
    "count_only",
    "min_hsms",
    "min_azs",
)
_TARGET = ("account_id", "region", "profile", "endpoint_url", "clusters")
"""If one of these has changed, the hosts and passwords may be those of other clusters."""


class FollowedSettings:
    """What the configuration file last said about one context."""

    def __init__(self) -> None:
        self._saved: Context | None = None

    def apply_changes(self, saved: Context | None, context: Context) -> Context:
        """Return the context in use, with the followed settings that have changed in the file since the last call."""
        earlier = self._saved or saved
        if saved is None or any(getattr(saved, name) != getattr(earlier, name) for name in _TARGET):
            return context
        self._saved = saved
        changed = (name for name in _FOLLOWED if getattr(saved, name) != getattr(earlier, name))
        return replace(context, **{name: getattr(saved, name) for name in changed})


def read_saved_context(path: Path, name: str) -> Context | None:
    """Return a context as the file has it; None also while the file is invalid, as when somebody is editing it."""
    try:
        return read(path).get(name)
    except HsmctlError:
        return None
